/** Webhooks, checked by the library for services. */
import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { Raw, api, client, createApp, gateway, join, listen, node, service, until } from './cluster.js';

/** Creates an app whose webhook records the requests that it takes. */
async function withReceiver(webhook = {}, settings = {}) {
  const receiver = { status: 200, refused: 0, requests: /** @type {any[][]} */ ([]) };
  const server = createServer(async (request, response) => {
    const signed = service(app).webhook({ headers: request.headers, rawBody: await text(request) });
    assert.ok(signed.isValid());
    // PHP's library looks them up with these capitals.
    assert.ok(request.rawHeaders.includes('X-Pusher-Key') && request.rawHeaders.includes('X-Pusher-Signature'));
    assert.equal(request.headers['x-token'], 'hush');
    if (receiver.status === 200) {
      receiver.requests.push(signed.getEvents());
    } else {
      receiver.refused += 1;
    }
    response.writeHead(receiver.status).end();
  });
  const url = `http://${await listen(server)}/`;
  const app = await createApp({ ...settings, webhooks: [{ url, headers: { 'X-Token': 'hush' }, ...webhook }] });
  const { webhooks } = await api('GET', `/v1/apps/${app.id}`);
  assert.equal(webhooks[0].url, url.replace('//', '//***@'));
  await api('PATCH', `/v1/apps/${app.id}`, { webhooks });
  const names = () => receiver.requests.flat().map(({ name, user_id, channel }) => `${name} ${user_id ?? channel}`);
  return { app, receiver, names };
}

test('a receiver hears of the first and the last connection, and not of a short absence', async () => {
  const { app, receiver, names } = await withReceiver({ batch: false, channel_prefix: 'presence-' });
  const channel = 'presence-cache-a';
  const ann = client(app, gateway(1).clients);
  await join(ann, 'other');
  const room = await join(ann, channel);
  await until(() => names().sort(), [`cache_miss ${channel}`, `channel_occupied ${channel}`, 'member_added ann']);
  room.channel.trigger('client-e', [1]);
  const { socket_id } = ann.connection;
  const sent = { name: 'client_event', channel, event: 'client-e', data: '[1]', socket_id, user_id: 'ann' };
  await until(() => receiver.requests[3], [sent]);
  await service(app).trigger(channel, 'e', 1);
  const again = await Raw.connect(app, gateway(2).clients);
  ann.disconnect();
  await until(async () => (await (await service(app).get({ path: '/channels' })).text()).includes(channel), false);
  await again.subscribe(app, channel, { user_id: 'ann' }).next();
  again.socket.close();
  await until(() => names().slice(4).sort(), [`channel_vacated ${channel}`, 'member_removed ann']);
});

test('one gateway posts the number of subscribers', async () => {
  const { app, receiver } = await withReceiver({ events: ['subscription_count'] }, { subscription_count: true });
  for (const n of [1, 2]) {
    await join(client(app, gateway(n).clients), 'a');
    await until(() => receiver.requests.flat().at(-1), { name: 'subscription_count', channel: 'a', subscription_count: n });
  }
});

test('the next leader posts what the receiver had refused', async () => {
  const { app, receiver, names } = await withReceiver({ batch: true });
  receiver.status = 500;
  const ann = client(app, gateway(1).clients);
  for (const channel of ['a', 'b', 'c']) {
    await join(ann, channel);
  }
  await until(() => receiver.refused >= 2);
  process.kill(node((await api('GET', '/v1/cluster')).leader).pid, 'SIGKILL');
  await join(ann, 'd');
  receiver.status = 200;
  await until(() => [...new Set(names())].sort(), ['a', 'b', 'c', 'd'].map((channel) => `channel_occupied ${channel}`));
});
