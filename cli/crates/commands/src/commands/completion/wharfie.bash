# Completes the commands of wharfie in bash: `source <(wharfie completion bash)`.

_wharfie() {
    local line=${COMP_LINE:0:COMP_POINT} words current prefix candidate _
    read -ra words <<<"$line"
    case $line in *[[:space:]]) words+=('') ;; esac
    current=${words[${#words[@]} - 1]}
    # Readline replaces only what follows the last `=` or `:`.
    prefix=${current%"${current##*[=:]}"}
    COMPREPLY=()
    while IFS=$'\t' read -r candidate _; do
        if [ "$candidate" = :files ]; then
            compopt -o default
            return
        fi
        # The rest of the word follows: `web=3`, `web:/etc/hosts`.
        case $candidate in *[=:]) compopt -o nospace 2>/dev/null ;; esac
        COMPREPLY+=("${candidate#"$prefix"}")
    done < <("${words[0]/#\~/$HOME}" __complete -- "${words[@]:1}" 2>/dev/null </dev/null)
}

complete -F _wharfie wharfie
