/** Program that must pass the type checker with the declarations of the installed package. */
import { type PushResult, Registry, Service, TokenSigner } from 'switchboard-service';
import { Emitter } from 'switchboard-service/socket.io-emitter';

const service = new Service({ apis: [] });

export const token: string = new TokenSigner({ secret: '' }).connection('alice', { subscribe: ['room:*'] });

export async function reached(): Promise<number | undefined> {
  // @ts-expect-error: a push has data
  await service.pushToUser('alice', { event: 'hello' });
  const result: PushResult = await service.pushToUser('alice', { data: 1 });
  // @ts-expect-error: an unknown result has no count
  void result.delivered;
  if (result.outcome === 'offline') return result.queued;
  return result.outcome === 'delivered' ? result.results.length : undefined;
}

export async function afterStoring(): Promise<unknown> {
  const { offline, position } = await service.pushToUser('alice', { data: 1, store: true });
  return offline ? position : (await service.userMessages('alice', { since: position })).messages[0]?.data;
}

export async function badge(): Promise<number> {
  for await (const event of await service.watch({ types: ['inbox.unconfirmed'] })) {
    if (event.type === 'inbox.unconfirmed') return event.count;
  }
  // @ts-expect-error: a topic has no confirmations
  void (await service.topicMessages('room:7')).unconfirmed;
  return (await service.userMessages('alice', { last: 0 })).unconfirmed;
}

export async function status(): Promise<unknown> {
  const result = await service.call('charger-7', 'status', null, { waitMs: 1000 });
  // @ts-expect-error: only an answer has a reply
  void result.reply;
  // @ts-expect-error: a connection never returns
  await service.callConnection('c-1-1', 'status', null, { waitMs: 1000 });
  if (result.outcome === 'error') return result.error.data;
  return result.outcome === 'reply' ? result.reply : result.reason;
}

export async function firstUser(): Promise<string | undefined> {
  for await (const event of await service.watch({ types: ['user.online'] })) {
    if (event.type !== 'compacted') return event.user;
  }
}

export async function firstMember(): Promise<string | undefined> {
  const { revision } = await service.topicUsers('room:7');
  for await (const event of await service.watch({ types: ['member.joined'], topic: 'room:7', after: revision })) {
    if (event.type === 'member.joined') return event.user.trim();
  }
  for await (const event of await service.watch()) {
    // @ts-expect-error: other watches keep their types, so that exhaustive switches compile
    if (event.type === 'member.joined') break;
  }
}

export async function inRoom(registry = new Registry({ apis: [] })): Promise<string | undefined> {
  const registration = registry.register('alice', { push: ({ topic }) => topic !== '', close() {}, missed() {} });
  // @ts-expect-error: a registry has no options of consistency
  await registry.pushToTopics(['room:7'], { data: 1 }, { consistency: 'cached' });
  return (await registry.join(registration, 'room:7')) ? registration.connection : registry.session;
}

export function typedEvents(): void {
  interface Events {
    paid(order: number): void;
  }
  const room = new Emitter<Events>({ apis: [] }).of('/shop').to('user:7');
  room.emit('paid', 7);
  // @ts-expect-error: an order is a number
  room.emit('paid', '7');
  new Emitter({ apis: [] }).emit('anything', 1, 'two');
}
