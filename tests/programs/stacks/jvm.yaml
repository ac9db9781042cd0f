services:
  server:
    extends: {file: parts.yaml, service: nginx}
  client:
    image: java
    entrypoint: [sh, -c, "exec /usr/lib/jvm/java-??-*/bin/java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC /Client.java"]
    configs: [Client.java]
configs:
  Client.java:
    content: |
      import java.io.*;
      import java.net.*;

      class Client {
          public static void main(String[] arguments) throws Exception {
              var journal = new PrintStream(new FileOutputStream("/journal/requests", true));
              while (true) {
                  String line;
                  try {
                      var connection = new URL("http://server/").openConnection();
                      connection.setConnectTimeout(15_000);
                      connection.setReadTimeout(15_000);
                      try (var body = connection.getInputStream()) {
                          line = "ok 1 " + new String(body.readAllBytes()).strip();
                      }
                  } catch (IOException error) {
                      line = "failed 1 " + error;
                  }
                  journal.println(line);
                  Thread.sleep(200);
              }
          }
      }
