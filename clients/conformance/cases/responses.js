/** Responses of any size, which the replies of many clients make. */
import assert from 'node:assert/strict';
import { GatewayClient } from '../harness/gateway-client.js';
import { SteadyCarrier } from '../harness/steady-carrier.js';
import { show } from '../harness/time.js';

/** @import { Trial } from '../harness/trial.js' */

const REPLY = JSON.stringify('x'.repeat(12 << 20));

/** Replies in one response. They exceed 32 MiB, and in the long form 100 MiB. */
const REPLIES = process.env.SWITCHBOARD_TEST_LONG ? 9 : 3;

/** Longest wait of a push. */
const TIMEOUT_MS = 60_000;

/** @param {Trial} trial */
export async function largeResponse(trial) {
  const { cluster, testbed } = trial;
  const carrier = new SteadyCarrier(cluster.gateway('gw-1').api);
  const server = await testbed.startWith({}, { apis: [await carrier.listen(new URL(testbed.relay.url).hostname)] });
  trial.defer(() => server.process.terminate());
  const sender = await trial.open(server).registered();

  // One gateway passes on at most 64 MiB of replies.
  const user = trial.name('user');
  for (let turn = 0; turn < REPLIES; turn++) {
    const receiver = await GatewayClient.connect(trial, { sub: user }, `gw-${1 + (turn % cluster.gateways.length)}`);
    receiver.reply = REPLY;
  }

  const done = await sender.succeed('push', { user, event: 'large', data: null, ack: 'client', timeout_ms: TIMEOUT_MS });
  assert.equal(done.replies, REPLIES, `a push with ${REPLIES} replies of ${REPLY.length} bytes gives ${show(done)}`);

  const { status } = await sender.succeed('status');
  assert.equal(status.reconnects, 0, 'a large response breaks the stream');
}
