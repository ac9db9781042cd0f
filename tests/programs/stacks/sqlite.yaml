services:
  server:
    image: python:3.11
    command: python3 /server.py
    init: true
    configs: [server.py]
    healthcheck: {test: "netstat -ltn | grep :80"}
    x-wharfie: {drain_timeout: 30s}
  client:
    environment:
      REQUEST: wget -qO- http://server/$$KEY
      READ: wget -qO- http://server/
configs:
  # The connection is never closed, so recent keys are only in the write-ahead log.
  server.py:
    content: |
      import socket, sqlite3

      database = sqlite3.connect("/data/keys.db", timeout=30, isolation_level=None)
      while True:
          try:
              database.executescript("pragma journal_mode = wal; create table if not exists keys (key)")
              break
          except sqlite3.OperationalError as error:
              # Changing the journal mode does not wait for the other replicas.
              if "locked" not in str(error):
                  raise

      listener = socket.create_server(("", 80))
      while True:
          with listener.accept()[0] as connection:
              words = connection.recv(4096).decode().split()
              key = words[1][1:] if words else ""
              query = ("insert into keys values (?)", [key]) if key else ("select key from keys",)
              body = "".join(f"{key}\n" for key, in database.execute(*query))
              connection.sendall(f"HTTP/1.0 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
