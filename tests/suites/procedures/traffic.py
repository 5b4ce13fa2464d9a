"""Calls the team's service in three ways, ten times per second, and prints each result.

Nothing is retried, so that each failure counts.
"""

import http.client
import random
import socket
import sys
import threading
import time

BALANCER = "10.0.0.9"
TIMEOUT_SECONDS = 10
PAUSE_SECONDS = 0.1


def resolve(service: str) -> str:
    """Returns one address of a service, according to the local agent."""
    labels = b"".join(bytes([len(it)]) + it.encode() for it in [service, "service", "consul", ""])
    query = random.randbytes(2) + bytes([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + labels + b"\0\1\0\1"
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(TIMEOUT_SECONDS)
        udp.connect(("127.0.0.1", 8600))
        udp.send(query)
        response = udp.recv(512)
    if response[6:8] == b"\0\0":
        raise OSError(f"no answer, with the code {response[3] & 15}")
    # The first record follows the question, and has a compressed name.
    return socket.inet_ntoa(response[len(query) + 12:len(query) + 16])


def request(host: str, port: int) -> None:
    connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_SECONDS)
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        body = response.read()
    finally:
        connection.close()
    if response.status != 200:
        raise OSError(f"status {response.status}: {body[:200]!r}")


KINDS = {
    "calls-by-dns": lambda: request(resolve("shop-web"), 8080),
    "calls-by-haproxy": lambda: request(BALANCER, 8081),
    "calls-by-nginx": lambda: request(BALANCER, 8082),
}


def repeat(kind: str) -> None:
    while True:
        try:
            KINDS[kind]()
            result = "ok"
        except (OSError, http.client.HTTPException) as error:
            result = f"failed at {time.strftime('%T')}: {error!r}"
        sys.stdout.write(f"{kind} {result}\n")
        sys.stdout.flush()
        time.sleep(PAUSE_SECONDS)


for name in KINDS:
    threading.Thread(target=repeat, args=[name]).start()
