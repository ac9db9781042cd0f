use serde_json::json;

use super::*;

fn rows() -> Vec<Value> {
    vec![
        json!({"Name": "shop-web-1", "RunningFor": "2 hours ago", "ExitCode": 0, "Labels": "c=1,a.b=x,y,d=2", "Publishers": [{"URL": "0.0.0.0"}]}),
        json!({"Name": "shop-db-1", "RunningFor": "About a minute ago", "ExitCode": 3, "Labels": "", "Publishers": []}),
    ]
}

#[track_caller]
fn check(format: &str, expected: &str) {
    let printed = match format.parse() {
        Ok(RowFormat::Lines(template)) => lines(&template, &rows()),
        Ok(RowFormat::TableOf(template)) => table(&template, &[("Name", "NAMES")], &rows()),
        Ok(RowFormat::Table | RowFormat::Json) => Ok("all".to_owned()),
        Err(error) => Err(error),
    };
    assert_eq!(
        printed.unwrap_or_else(|error| format!("error: {error}")),
        expected
    );
}

#[test]
fn a_template_is_rendered_for_each_row() {
    check("{{.Name}}", "shop-web-1\nshop-db-1\n");
    check(
        "{{ .Name }} ({{.ExitCode}})",
        "shop-web-1 (0)\nshop-db-1 (3)\n",
    );
    check("{{json .Publishers}}", "[{\"URL\":\"0.0.0.0\"}]\n[]\n");
    check("{{.Publishers}}", "[map[URL:0.0.0.0]]\n[]\n");
    check("table", "all");
    check("json", "all");
}

#[test]
fn the_header_of_a_table_is_made_from_the_fields() {
    check(
        r"table {{.Name}}\t{{.RunningFor}}",
        "NAMES        RUNNING FOR\nshop-web-1   2 hours ago\nshop-db-1    About a minute ago\n",
    );
}

#[test]
fn a_table_without_rows_has_its_header() {
    let format: RowFormat = r#"table {{.Name}}\t{{.Label "a.b_c"}}"#.parse().unwrap();
    let titles = [("Name", "VOLUME NAME")];
    let text = format.titled_text(&titles, Vec::new, String::new).unwrap();
    assert_eq!(text, "VOLUME NAME   b c\n");
    let text = RowFormat::Table.list(&titles, &["Driver", "Name"], Vec::new());
    assert_eq!(text.unwrap(), "DRIVER    VOLUME NAME\n");
}

#[test]
fn lists_can_be_destructured() {
    check("{{range .Publishers}}<{{.URL}}>{{end}}.", "<0.0.0.0>.\n.\n");
    check(
        r#"{{index .Publishers 0 "URL"}}"#,
        "error: index out of range: 0",
    );
    check(
        "{{range .Publishers}}{{range .}}{{.}}{{end}}{{end}}",
        "0.0.0.0\n\n",
    );
}

#[test]
fn conditions_and_functions_work_as_in_go() {
    check(
        "{{if .Publishers}}open{{else}}closed{{end}}",
        "open\nclosed\n",
    );
    check(
        "{{range $i, $p := .Publishers}}{{$i}}={{$p.URL}}{{end}}",
        "0=0.0.0.0\n\n",
    );
    check(
        "{{if eq .ExitCode 3}}{{upper .Name}}{{end}}",
        "\nSHOP-DB-1\n",
    );
    check(
        r#"{{index (split .Name "-") 1}} {{truncate .Name 4}}"#,
        "web shop\ndb shop\n",
    );
    check(
        r#"{{join (split .Name "-") "."}}"#,
        "shop.web.1\nshop.db.1\n",
    );
    check(r#"{{.Label "a.b"}}|"#, "x,y|\n|\n");
}

/// Checks a line of `inspect`, for a container without a health check.
#[track_caller]
fn check_inspect(format: &str, expected: &str) {
    let container = json!({
        "Id": "1f", "Name": "/web", "State": {"Status": "running"},
        "Config": {"Labels": {"tier": "front"}, "Cmd": null},
        "HostConfig": {"CapAdd": null, "NanoCpus": 5, "PidsLimit": null},
        "Mounts": [{"Type": "bind", "Destination": "/a"}],
        "NetworkSettings": {"Networks": {"net": {}}, "Ports": {}},
    });
    let format = parse_inspect_format(format).unwrap();
    let RowFormat::Lines(template) = format else {
        panic!("{format:?}")
    };
    let line = template.line(&container);
    assert_eq!(
        line.unwrap_or_else(|error| format!("error: {error}")),
        expected
    );
}

#[test]
fn absent_fields_are_empty_as_in_go() {
    check_inspect(
        "{{if .State.Health}}{{.State.Health.Status}}{{else}}none{{end}}",
        "none",
    );
    check_inspect(
        "{{json .State.Health}} {{json .HostConfig.CapAdd}}",
        "null null",
    );
    check_inspect("{{.State.Health}} {{.Config.Healthcheck}}", "<nil> <nil>");
    check_inspect(
        "{{.Config.StopTimeout}} {{.HostConfig.PidsLimit}}",
        "<nil> <nil>",
    );
    check_inspect("{{.HostConfig.CapAdd}} {{.Config.Cmd}}", "[] []");
    check_inspect(r#"{{len .Config.Cmd}}{{join .Config.Cmd " "}}"#, "0");
    check_inspect("{{range .Mounts}}{{.Name}}:{{.Destination}}{{end}}", ":/a");
    check_inspect("{{.ID}} {{.HostConfig.NanoCPUs}}", "1f 5");
    check_inspect(
        "{{$c := .Config}}{{$c.Nope}}",
        "error: unknown field Nope: use one of Config, HostConfig, Id, Mounts, Name, NetworkSettings, State",
    );
}

#[test]
fn volumes_networks_and_nodes_have_their_empty_fields() {
    let line = |format: &str, object: Value| match parse_inspect_format(format) {
        Ok(RowFormat::Lines(template)) => template.line(&object).unwrap(),
        other => panic!("{other:?}"),
    };
    let volume = json!({"Name": "data", "Mountpoint": "/data"});
    let printed = line("{{.Status}} {{.ClusterVolume}}", volume);
    assert_eq!(printed, "map[] <nil>");
    let network = json!({"Name": "net", "IPAM": {}});
    let printed = line("{{.Peers}} {{.Services}}", network);
    assert_eq!(printed, "[] map[]");
    let node = json!({"Spec": {"Role": "worker"}, "Description": {"TLSInfo": {}}});
    let printed = line("<{{.Spec.Name}}{{.Description.TLSInfo.TrustRoot}}>", node);
    assert_eq!(printed, "<>");
}

#[test]
fn missing_map_key_is_not_an_error() {
    check_inspect(
        "{{.Config.Labels.tier}} {{.Config.Labels.none}}",
        "front <no value>",
    );
    check_inspect("{{if .Config.Labels.none}}a{{else}}b{{end}}", "b");
    check_inspect("{{.NetworkSettings.Networks.nope}}", "<no value>");
    check_inspect(r#"<{{index .Config.Labels "none"}}>"#, "<>");
    check_inspect(
        r#"{{range index .NetworkSettings.Ports "80/tcp"}}{{.HostPort}}{{end}}."#,
        ".",
    );
}

#[test]
fn template_errors_are_reported() {
    check_inspect(
        "{{.State.Health.Status}}",
        "error: execution error: Health is null, and has no field Status",
    );
    check_inspect(
        "{{.Status}}",
        "error: unknown field Status: use one of Config, HostConfig, Id, Mounts, Name, NetworkSettings, State",
    );
    check_inspect(
        "{{.Config.Nope}}",
        "error: unknown field Nope of Config: use one of Cmd, Labels",
    );
    check("{{range .Publishers}}", "error: unexpected EOF");
    check("{{.Name}}{{end}}", "error: unexpected {{end}}");
    check("{{.Name", "error: unclosed action");
    check("{{bold .Name}}", "error: function \"bold\" not defined");
    check(
        "yaml",
        "error: use table, json, or a template with fields such as {{.Name}}",
    );
    check(
        "{{.Nmae}}",
        "error: unknown field Nmae: use one of ExitCode, Labels, Name, Publishers, RunningFor",
    );
}
