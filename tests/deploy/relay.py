"""Usage: relay.py SOCKET ARGUMENT...

Command that a stand-in in the process of the test performs, with the streams of this process.
"""

import json
import socket
import sys

if __name__ == "__main__":
    with socket.socket(socket.AF_UNIX) as test:
        test.connect(sys.argv[1])
        socket.send_fds(test, [json.dumps(sys.argv[2:]).encode()], [0, 1, 2])
        sys.exit(int(test.recv(16) or 1))
