/**
 * Use of the installed package with `require`. With `--no-experimental-require-module`, Node can't
 * require an ES module, like Jest. `GATEWAY_API` is the URL of a gateway.
 */
const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Registry, Service, SwitchboardError } = require('switchboard-service');
const { Emitter, createAdapter } = require('switchboard-service/socket.io');

test('all entries share their classes', async () => {
  assert.equal(typeof createAdapter, 'function');
  assert.equal(require('switchboard-service/socket.io-emitter').Emitter, Emitter);
  const imported = await import('switchboard-service');
  assert.equal(imported.SwitchboardError === SwitchboardError, process.features.require_module);
});

test('a registry opens its stream, and gets the push of a service', async (t) => {
  const [apis, patienceMs] = [process.env.GATEWAY_API ?? '', Number(process.env.PATIENCE) * 1000];
  const service = new Service({ apis, deadlineMs: patienceMs, attemptMs: patienceMs });
  const registry = new Registry({ apis, leaseMs: 60_000 });
  t.after(() => (service.close(), registry.close()));
  assert.ok(await registry.registered(registry.register(process.pid, { push: () => true, close() {}, missed() {} })));
  assert.equal((await service.pushToUser(process.pid, { data: 1, timeoutMs: 60_000 })).outcome, 'delivered');
  await assert.rejects(service.user('x'.repeat(300)), SwitchboardError);
});
