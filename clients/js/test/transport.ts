/** Transports of the clients in tests with real clusters. The default is that of the library. */

import type { Transport } from 'switchboard-client';

const chosen = process.env.SWITCHBOARD_TEST_TRANSPORT;

export const transports = chosen ? [chosen as Transport] : undefined;
