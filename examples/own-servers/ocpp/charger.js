/** Simulated charger. Usage: node charger.js IDENTITY [URL] */
import ocpp from 'ocpp-rpc';

const [identity, endpoint = 'ws://127.0.0.1:9000'] = process.argv.slice(2);

// The declarations of ocpp-rpc require every option.
const options = /** @type {any} */ ({ endpoint, identity, protocols: ['ocpp1.6'], strictMode: true });
const charger = new ocpp.RPCClient(options);
charger.handle('Reset', async ({ params }) => {
  console.log('Reset', params);
  return { status: 'Accepted' };
});

await charger.connect();
console.log('Boot', await charger.call('BootNotification', { chargePointVendor: 'Example', chargePointModel: 'One' }));
