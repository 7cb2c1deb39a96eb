/** Client that prints the price of gold. It knows one gateway, so it can't return when that dies. */
import { Switchboard } from 'switchboard-client';
import WebSocket from 'ws';

const { SWITCHBOARD_WS = 'ws://127.0.0.1:8001/ws' } = process.env;
const [user = 'alice'] = process.argv.slice(2);

const client = new Switchboard(SWITCHBOARD_WS, { user, WebSocket });
client.subscribe('price:gold').onEvent('price', (price) => console.log('gold:', price));
client.connect();

// A client that only vanishes stays a member for as long as it could resume.
process.once('SIGINT', () => client.disconnect());
