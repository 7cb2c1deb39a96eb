/** Names and addresses that the agents and the service share. */

const { HOST = '127.0.0.1', AGENTS = '30' } = process.env;

const GATEWAYS = [1, 2, 3];

export const urls = GATEWAYS.map((n) => `ws://${HOST}:800${n}/ws`);

export const apis = GATEWAYS.map((n) => `http://${HOST}:810${n}`);

export const agents = Array.from({ length: Number(AGENTS) }, (_, index) => `agent-${index + 1}`);

/** File with one line for each start of a job. It is the evidence for the audit. */
export const LEDGER = 'run/ledger';
