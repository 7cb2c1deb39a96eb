/** Driver for `clients/conformance/fields`, which also checks the types of these results. */
import { createInterface } from 'node:readline';
import { HandlerError, Service, WebhookVerifier } from 'switchboard-service';

/** @import { Change, Compacted, InboxChange, MemberChange } from 'switchboard-service' */

const NAME = 'sample';

const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const url = `${(await lines.next()).value}`;
const service = new Service({ apis: [url] });

const push = { data: 1 };
const options = { idempotencyKey: NAME };

export const calls = {
  watch,
  webhook,
  pushToUser: () => service.pushToUser(NAME, push, options),
  pushBatch: () => service.pushBatch([{ user: NAME, ...push }], options),
  pushToUsers: () => service.pushToUsers([NAME], push, options),
  callUser: () => service.call(NAME, NAME),
  getUser: () => service.user(NAME),
  getUsers: () => service.users([NAME]),
  getConnection: () => service.connection(NAME),
  getTopic: () => service.topic(NAME),
  listTopicMembers: () => service.members(NAME),
  listTopicUsers: () => service.topicUsers(NAME),
  listRuleTopics: () => service.ruleTopics(NAME),
  listUserTopics: () => service.userTopics(NAME),
  subscribeUser: () => service.subscribe(NAME, [NAME]),
  disconnectUser: () => service.disconnect(NAME),
  logOutUser: () => service.logout(NAME),
  banUser: () => service.ban(NAME),
  listBans: () => service.bans(),
  listUserMessages: () => service.userMessages(NAME),
  confirmUserMessages: () => service.confirmUserMessages(NAME, NAME),
  deleteUserMessages: () => service.deleteUserMessages(NAME),
  setMessageRule: () => service.setMessageRule(NAME, { topics: [NAME] }),
  listMessageRules: () => service.messageRules(),
  setMemberRule: () => service.setMemberRule(NAME, { topics: [NAME] }),
  listMemberRules: () => service.memberRules(),
};

async function watch() {
  const events = await service.watch({ after: 0, types: ['member.joined', 'inbox.unconfirmed'] });
  for await (const event of events) {
    events.close();
    return event;
  }
  throw new Error('the watch has ended');
}

/** @returns {Promise<(Change | Compacted | InboxChange | MemberChange)[]>} */
async function webhook() {
  const request = await fetch(`${url}/webhook`);
  return new WebhookVerifier(NAME).events(await request.text(), request.headers);
}

/** @type {(name: string, value: unknown) => unknown} */
const asJson = (_, value) => {
  if (value instanceof Map) return Object.fromEntries(value);
  if (value instanceof HandlerError) return { code: value.code, message: value.message, data: value.data };
  return value instanceof Error ? { message: value.message } : value;
};

console.log(Object.keys(calls).join(' '));
for await (const name of lines) {
  try {
    console.log(JSON.stringify(await calls[/** @type {keyof typeof calls} */ (name)](), asJson));
  } catch (error) {
    console.log(`failed: ${error}`);
  }
}
service.close();
