/** Site with the page, and with the receiver of the webhook. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { buildSync } from 'esbuild';

/** @typedef {{ type: string, user: string, position: string, count: number }} Report */

export async function startSite() {
  const entryPoints = [fileURLToPath(new URL('page.js', import.meta.url))];
  const define = { 'process.env.NODE_ENV': '"development"' };
  const [script] = buildSync({ entryPoints, bundle: true, write: false, define }).outputFiles;
  /** @type {Report[]} */
  const reports = [];

  const server = createServer(async (request, response) => {
    if (request.url === '/webhook') {
      // A leader may die in the middle of its request.
      const body = await json(request).catch(() => ({ events: [] }));
      reports.push(.../** @type {{ events: Report[] }} */ (body).events);
      response.end();
    } else if (request.url === '/page.js') {
      response.end(script?.text);
    } else {
      response.writeHead(200, { 'Content-Type': 'text/html' }).end('<body><script src="/page.js"></script>');
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');

  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  return { url: `http://127.0.0.1:${port}`, reports };
}
