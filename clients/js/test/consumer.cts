/** Application that the compiler checks with the types of the CommonJS module. */

import { type State, Switchboard } from 'switchboard-client';
import { usePresence } from 'switchboard-client/react';

export const state: State = new Switchboard('wss://one.example/ws', { token: 'secret' }).state;
export const useUsers = (): string[] => usePresence('room:7').map(({ user }) => user);
