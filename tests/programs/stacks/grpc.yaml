services:
  server:
    image: python:3.11
    command: python3 /server.py
    configs: [server.py]
    healthcheck: {test: "netstat -ltn | grep :50051"}
  client:
    image: python:3.11
    entrypoint: python3 /client.py
    configs: [client.py]
configs:
  server.py:
    content: |
      import os, signal
      from concurrent.futures import ThreadPoolExecutor
      import grpc

      answer = grpc.unary_unary_rpc_method_handler(lambda *_: "v{VERSION} {SLOT}".format_map(os.environ).encode())
      server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("test", {"answer": answer})])
      signal.signal(signal.SIGTERM, lambda *_: server.stop(20))
      server.add_insecure_port("0.0.0.0:50051")
      server.start()
      server.wait_for_termination()
  client.py:
    content: |
      import time
      import grpc

      # Without keepalives, a channel notices a host that has lost power only when TCP gives up, after 15 minutes.
      options = [("grpc.keepalive_time_ms", 10_000), ("grpc.keepalive_timeout_ms", 15_000)]
      call = grpc.insecure_channel("server:50051", options).unary_unary("/test/answer")

      def request(is_retry=False):
          try:
              return "ok 1 " + call(b"", timeout=15).decode()
          except grpc.RpcError as error:
              # See findings/grpcio-cancels-a-call-in-a-graceful-stop.sh.
              if error.code() == grpc.StatusCode.CANCELLED and not is_retry:
                  return request(is_retry=True)
              return f"failed 1 {error.code()} {error.details()!r}"

      with open("/journal/requests", "a", buffering=1) as journal:
          while True:
              journal.write(request() + "\n")
              time.sleep(0.2)
