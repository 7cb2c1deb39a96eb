/** Application with event maps, and one without, which the compiler checks. */

import { createElement } from 'react';
import { type ClientEvents, type Member, type Options, type Push, type Subscription, Switchboard } from 'switchboard-client';
import { SwitchboardProvider, type SubscriptionStatus, useClient, useClientEvent, useEvents, useSubscription } from 'switchboard-client/react';
import { useFollow, usePresence } from 'switchboard-client/react';

interface Room {
  cursor: { x: number; y: number };
  line: string;
  typing: undefined;
}

const client = new Switchboard<Room>('/ws');
const room = client.subscribe('room:7');

client.onEvent('line', (text) => text.length);
room.onEvent('cursor', ({ x, y }) => x + y);
room.on('publication', (message) => (message.event === 'cursor' ? [message.data.x, message.from.user] : 0));
// @ts-expect-error: a push of a service has no sender.
room.on('push', ({ from }) => from);
room.on('push', (push) => (push.event === 'cursor' ? push.data.x : 0));
client.subscribe<{ price: number }>('prices').onEvent('price', (price) => price.toFixed());
void room.publish('cursor', { x: 1, y: 2 }, { volatile: true });
void room.publish('typing');
// @ts-expect-error: there is no such event.
room.onEvent('curser', () => undefined);
// @ts-expect-error: the event needs data.
void room.publish('line');
// @ts-expect-error: the data belongs to another event.
void client.publish('room:7', 'cursor', 'text');

export const provider = createElement(SwitchboardProvider, { client });

export function useRoom(): void {
  const { publish } = useSubscription<Room>('room:7', { events: { line: (text) => text.length } });
  void publish('line', 'text');
  // @ts-expect-error: the data belongs to another event.
  void publish('line', 7);
  useSubscription<Room>('room:7', { onPublication: (message) => message.event === 'line' && message.data.length });
  useEvents<Room>({ cursor: ({ x }) => x + 1 });
  // @ts-expect-error: there is no such event.
  useEvents<Room>({ curser: () => undefined });
  useClient<Room>().onEvent('line', (text) => text.length);
}

// Without an event map every name is allowed, and data stays unknown.
export const plain: Switchboard = client;
export const plainRoom: Subscription = room;
export const derived: ReturnType<typeof useClient> = plain;
export const derivedRoom: ReturnType<Switchboard['subscribe']> = plainRoom;
export const backAgain: [Switchboard, Subscription] = [derived, derivedRoom];
export const instance: InstanceType<typeof Switchboard> = new Switchboard('/ws');

export class Extended extends Switchboard {}
export interface Stamped extends Push {
  receivedMs: number;
}
export const pushOf = (push: ClientEvents['push']): Stamped => ({ ...push, receivedMs: 0 });

void plain.publish('room:7', 'anything', 7);
// @ts-expect-error: the data is unknown.
plain.onEvent('anything', (data) => data.x);
// @ts-expect-error: the data is unknown.
new Switchboard('/ws').subscribe('room:7').on('push', ({ data }) => data.x);

export function usePlainRoom(): SubscriptionStatus {
  useClientEvent('push', (push: Push) => push.id);
  useEvents({ anything: (data) => String(data) });
  void useSubscription('room:7', { events: { line: (data) => String(data) } }).publish('other', 7);
  void useSubscription('room:7', { onPush: (push: Push) => push.id }).publish('other', 7);
  return useSubscription('room:7', { onPush: ({ event, data }) => [event?.length, data] });
}

interface Status {
  isAway: boolean;
}
interface Meta {
  name: string;
}

const people = client.subscribe<Room, Status, Meta>('room:7', { presence: true });
people.on('members', ({ joins }) => joins.map(({ status, meta }) => [status?.isAway, meta?.name.length]));
people.on('presence', ({ leaves }) => Object.values(leaves).map(({ status }) => status?.isAway));
export const isAway: boolean | undefined = people.members.get('bob')?.status?.isAway;
export const plainPeople: [Subscription, Member | undefined] = [people, people.presence.get('c-1')];
// @ts-expect-error: the status is unknown.
room.on('members', ({ joins }) => joins[0]?.status?.isAway);

export function usePeople(): unknown[] {
  const { members } = useSubscription<Room, Status>('room:7', { onMembers: ({ updates }) => updates[0]?.status?.isAway });
  const [first] = usePresence<Status, Meta>('room:7');
  const derivedMembers: ReturnType<typeof usePresence> = members;
  return [members[0]?.status?.isAway, first?.status?.isAway, first?.meta?.name.length, derivedMembers[0]?.meta?.anything];
}

// User IDs may be integers, and a program that has only strings gets only strings.
new Switchboard('/ws', { user: 7 }).follow([1, 'bob']);
export const userOf = ({ user }: Options): string | undefined => user;
export const useOnline = (): [ReadonlySet<number>, ReadonlySet<string>, boolean] => [useFollow([1, 2]), useFollow(['bob']), useFollow([1]).has(3)];
