"""A name server (RFC 1035) that knows a few addresses, and never asks another server."""

import socket
import struct
from fnmatch import fnmatchcase
from socketserver import BaseRequestHandler

_HEADER = 12
_TYPE_A = b"\0\1"
_ANSWERED = 0x8180
_NO_SUCH_NAME = 3
_EDNS = b"\0" + struct.pack("!HHIH", 41, 1232, 0, 0)
"""Without this record in the reply, systemd-resolved would try each simpler form of its query first."""


class NameHandler(BaseRequestHandler):
    """The server's attribute `addresses` has an IPv4 address for each name or pattern."""

    def handle(self):
        query, connection = self.request
        connection.sendto(reply_to(query, self.server.addresses), self.client_address)


def reply_to(query, addresses):
    labels = []
    at = _HEADER
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    question = query[_HEADER : at + 5]
    address = next((one for pattern, one in addresses.items() if fnmatchcase(".".join(labels), pattern)), None)
    records = []
    if address and question[-4:-2] == _TYPE_A:
        # 0xC00C points to the name in the question.
        records.append(struct.pack("!HHHIH", 0xC00C, 1, 1, 5, 4) + socket.inet_aton(address))
    additional = [_EDNS] if query[10:_HEADER] != b"\0\0" else []
    flags = _ANSWERED if address else _ANSWERED | _NO_SUCH_NAME
    header = query[:2] + struct.pack("!HHHHH", flags, 1, len(records), 0, len(additional))
    return b"".join((header, question, *records, *additional))
