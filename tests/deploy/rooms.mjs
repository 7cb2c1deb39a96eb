// Usage: node --experimental-websocket rooms.mjs URL USER=ROOM...
//
// One client of examples/own-servers/node for each user. Prints the lines of clients.mjs.

const [url = '', ...users] = process.argv.slice(2);

const RECONNECT_MS = 200;

/** @type {(line: object) => void} */
const print = (line) => console.log(JSON.stringify(line));

/** @type {(user: string, room: string) => void} */
function connect(user, room) {
  const socket = new WebSocket(`${url}/?user=${user}&room=${room}`);
  socket.onmessage = (message) => {
    const { event = 'push', data } = JSON.parse(message.data);
    if (event === 'push') print({ user, event, data });
    else print({ user, event: 'connected', gateway: url, missed: event === 'missed' });
  };

  // After a failed handshake, some versions of Node report only the error.
  const ended = new Promise((resolve) => {
    socket.onclose = resolve;
    socket.onerror = resolve;
  });
  void ended.then(() => setTimeout(connect, RECONNECT_MS, user, room));
}

for (const [user = '', room = ''] of users.map((entry) => entry.split('='))) connect(user, room);
