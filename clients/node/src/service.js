/** Client of the HTTP API: pushes, calls, stored messages, lookups, control, and watches. */
import { randomUUID } from 'node:crypto';
import { banBody, logoutBody } from './access.js';
import { callClient } from './calls.js';
import { Cluster } from './cluster.js';
import { camelCased, json, nameText, query, segment } from './encoding.js';
import { SwitchboardError } from './errors.js';
import { lookupFrame, pushFrame } from './frames.js';
import { memberRuleBody, memberRuleOf, ruleTopicsOf, topicUsersOf, userTopicsOf } from './members.js';
import { ruleBody, ruleOf } from './message-rules.js';
import { inboxStateOf, readMessages } from './messages.js';
import { NAMES } from './options.js';
import { parsePattern } from './patterns.js';
import { checkPush, errorResult, itemResult, pushBody, pushResult, userResult } from './pushes.js';
import { checkNames, nonEmpty } from './spelling.js';
import { byUser, optionalUserName, userName, userNames } from './users.js';
import { Watch } from './watch.js';

/**
 * @import { Ban, BanOptions, BanResult, Logout, LogoutOptions } from './access.js'
 * @import { CallResult, ConnectionCallOptions, UserCallOptions } from './calls.js'
 * @import { CallOptions, ClusterSettings } from './cluster.js'
 * @import { MemberRule, MemberRuleOptions, RuleTopics, TopicUsers, UserTopics } from './members.js'
 * @import { MessageRule, MessageRuleOptions } from './message-rules.js'
 * @import { InboxState, MessageRange, Messages } from './messages.js'
 * @import { Attempts, BatchItem, Offline, Push, PushOptions } from './pushes.js'
 * @import { PushResult, Refused, Unsettled, UserResult } from './pushes.js'
 * @import { UserId, UserKey } from './users.js'
 * @import { InboxWatchEvent, InboxWatchOptions } from './watch.js'
 * @import { MemberWatchEvent, MemberWatchOptions, WatchOptions } from './watch.js'
 */

/**
 * @typedef {object} Freshness
 * @property {'linearizable' | 'cached'} [consistency] `cached` answers from the memory of a process
 * @property {number} [minRevision] waits for at least this revision
 * @property {number} [maxStaleMs] refuses a cached view that may be older
 */

/** @typedef {CallOptions & Freshness} ReadOptions */

/**
 * @typedef {object} Connection
 * @property {string} id
 * @property {string} user
 * @property {string} gateway
 * @property {number} epoch revision at which the gateway's session was granted
 * @property {number} granted revision at which the connection was granted
 * @property {string | null} device
 * @property {string} connectedAt time in RFC 3339
 * @property {string | null} remote IP address of the client
 * @property {Record<string, unknown>} meta
 * @property {number} metaVersion
 */

/**
 * @typedef {object} User
 * @property {string} user
 * @property {boolean} online
 * @property {Connection[]} connections
 * @property {string | null} lastSeen end of the last connection, while that event is retained
 * @property {number} revision
 */

/**
 * @typedef {object} Topic
 * @property {string} topic
 * @property {number} connections number of subscribers
 * @property {string[]} gateways
 * @property {boolean} atLeast whether there may be more subscribers
 * @property {number} revision
 */

/**
 * @typedef {object} TopicMembers
 * @property {{ user: string, connection: string }[]} members
 * @property {string[]} unknown gateways that have subscribers and can't name them
 * @property {number} revision revision of the first page
 */

/**
 * @typedef {object} SubscriptionResult
 * @property {number} connections connections that were changed
 * @property {{ connection: string, code: string, message: string, temporary: boolean }[]} refused
 * @property {string[]} unanswered gateways that may or may not have made the change
 * @property {number} revision
 */

/**
 * @typedef {object} Disconnect
 * @property {number} [code] close code, 4000 to 4999; default 4003
 * @property {string} [reason] text for the client
 * @property {readonly string[]} [devices] only these devices, at least one
 * @property {readonly string[]} [except] not these connections
 * @property {number} [timeoutMs] maximum wait until the connections are gone; default 2,000
 */

/**
 * Receivers of a push: the path of their route, and the field that a frame has in its place, as
 * JSON with a comma before it. A push without that `field` has no frame.
 * @typedef {{ path: () => string, field?: string }} Receivers
 */

/** @type {Receivers} */
const EVERYBODY = { path: () => '/v1/broadcast', field: ',"all":true' };

/** Members of a topic, or bans, in one request. */
const PAGE = 1000;

/** Longest wait of the cluster for the reports of its processes after a new member rule. */
const MEMBER_RULE_WAIT_MS = 3000;

/** Client of one cluster and app. Keep one for the whole process. */
export class Service {
  #cluster;

  /** @param {ClusterSettings} settings */
  constructor(settings) {
    checkNames(settings, NAMES.service);
    this.#cluster = new Cluster(settings);
  }

  /**
   * Pushes to all connections of a user.
   * @param {UserId} user
   * @param {Push} push
   * @param {PushOptions} [options]
   */
  async pushToUser(user, push, options) {
    return this.#pushOne(receiver('user', userName(user)), push, options);
  }

  /**
   * Pushes to one connection.
   * @param {string} connection
   * @param {Push} push
   * @param {PushOptions} [options]
   */
  async pushToConnection(connection, push, options) {
    return this.#pushOne(receiver('connection', connection), push, options);
  }

  /**
   * Pushes to the subscribers of a topic.
   * @param {string} topic
   * @param {Push} push
   * @param {PushOptions} [options]
   */
  async pushToTopic(topic, push, options) {
    return this.#pushOne(receiver('topic', topic), push, options);
  }

  /**
   * Pushes to the subscribers of up to 256 topics. Each subscriber gets the message once.
   * @param {readonly string[]} topics
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<PushResult>}
   */
  async pushToTopics(topics, push, options) {
    checkPush(push, options, NAMES.pushToList);
    // The body names the topics.
    const receivers = { path: () => '/v1/topics:push', field: Array.isArray(topics) ? '' : undefined };
    const pushed = await this.#push(receivers, { topics, ...pushBody(push) }, push.timeoutMs, options);
    return 'outcome' in pushed ? pushed : pushResult(pushed.answer, pushed);
  }

  /**
   * Pushes to the `onMessage` of the registry that has this session.
   * @param {string} session
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<PushResult>}
   */
  async pushToSession(session, push, options) {
    return this.#pushOne(receiver('session', session), push, options);
  }

  /**
   * Pushes to every connection.
   * @param {Push} push
   * @param {PushOptions} [options]
   */
  async broadcast(push, options) {
    return this.#pushOne(EVERYBODY, push, options);
  }

  /**
   * Pushes one message to up to 10,000 users.
   * @template {UserId} U
   * @param {readonly U[]} users
   * @param {Push} push
   * @param {PushOptions} [options]
   * @returns {Promise<Map<UserKey<U>, UserResult>>}
   */
  async pushToUsers(users, push, options) {
    checkPush(push, options, NAMES.pushToList);
    const body = { users: userNames(users), ...pushBody(push) };
    // The result for an object is under its text.
    const keys = users.map((user) => (typeof user === 'object' ? /** @type {U} */ (userName(user)) : user));

    const pushed = await this.#push({ path: () => '/v1/users:push' }, body, push.timeoutMs, options);
    if ('outcome' in pushed) return byUser(keys, () => pushed);

    const { answer } = pushed;
    const entries = new Map(answer.results.map((/** @type {any} */ entry) => [entry.user, entry]));
    return byUser(keys, (name) => userResult(entries.get(name), answer, pushed));
  }

  /**
   * Sends up to 1,000 messages in order, and returns a result for each.
   * @param {readonly BatchItem[]} items
   * @param {PushOptions} [options]
   * @returns {Promise<(PushResult | Refused)[]>}
   */
  async pushBatch(items, options) {
    for (const item of items) checkPush(item, options, NAMES.item);

    const body = (/** @type {Push & { user?: UserId, connection?: string, topic?: string }} */ item) => ({
      user: optionalUserName(item.user),
      connection: item.connection,
      topic: item.topic,
      ...pushBody(item),
    });

    const waitMs = items.reduce((longest, { timeoutMs = 0 }) => Math.max(longest, timeoutMs), 0);
    const pushed = await this.#push({ path: () => '/v1/push:batch' }, { items: items.map(body) }, waitMs, options);
    if ('outcome' in pushed) return items.map(() => pushed);

    const { results, stale } = pushed.answer;
    return results.map((/** @type {object} */ item) => itemResult({ stale, ...item }, pushed));
  }

  /**
   * Calls the one connection of a user, and returns its answer, or the reason why there is none.
   * A call that may have reached a client is never repeated.
   * @param {UserId} user
   * @param {string} event
   * @param {unknown} [data] any JSON value
   * @param {UserCallOptions} [options]
   * @returns {Promise<CallResult>}
   */
  call(user, event, data, options) {
    return callClient(this.#cluster, 'user', user, { event, data }, options);
  }

  /**
   * Calls one connection, like `call`.
   * @param {string} connection
   * @param {string} event
   * @param {unknown} [data] any JSON value
   * @param {ConnectionCallOptions} [options]
   * @returns {Promise<CallResult>}
   */
  callConnection(connection, event, data, options) {
    return callClient(this.#cluster, 'connection', connection, { event, data }, options);
  }

  /**
   * Reads the stored messages of a user. Each page has its own deadline.
   * @param {UserId} user
   * @param {MessageRange & CallOptions} [options]
   * @returns {Promise<Messages & InboxState>}
   */
  async userMessages(user, options) {
    return /** @type {Messages & InboxState} */ (await this.#messages(`${userPath(user)}/messages`, options));
  }

  /**
   * Confirms the messages of a user up to this one, for all devices. An earlier one changes nothing.
   * @param {UserId} user
   * @param {string} position position or ID of a message
   * @param {CallOptions} [options]
   * @returns {Promise<InboxState>}
   */
  async confirmUserMessages(user, position, options) {
    checkNames(options, NAMES.change);
    return inboxStateOf(await this.#control(user, 'messages/confirm', { position }, options));
  }

  /**
   * Reads the stored messages of a topic. Each page has its own deadline.
   * @param {string} topic
   * @param {MessageRange & CallOptions} [options]
   * @returns {Promise<Messages>}
   */
  async topicMessages(topic, options) {
    return this.#messages(`/v1/topics/${segment(topic)}/messages`, options);
  }

  /**
   * Deletes the stored messages of a user, and returns their number.
   * @param {UserId} user
   * @param {CallOptions} [options]
   */
  async deleteUserMessages(user, options) {
    return this.#deleteMessages(`${userPath(user)}/messages`, options);
  }

  /**
   * Deletes the stored messages of a topic, and returns their number.
   * @param {string} topic
   * @param {CallOptions} [options]
   */
  async deleteTopicMessages(topic, options) {
    return this.#deleteMessages(`/v1/topics/${segment(topic)}/messages`, options);
  }

  /**
   * Deletes one stored message of a user. The result is false if there was no such message.
   * @param {UserId} user
   * @param {string} position position or ID of the message
   * @param {CallOptions} [options]
   */
  async deleteUserMessage(user, position, options) {
    return this.#remove(`${userPath(user)}/messages/${segment(position)}`, options);
  }

  /**
   * Deletes one stored message of a topic. The result is false if there was no such message.
   * @param {string} topic
   * @param {string} position position or ID of the message
   * @param {CallOptions} [options]
   */
  async deleteTopicMessage(topic, position, options) {
    return this.#remove(`/v1/topics/${segment(topic)}/messages/${segment(position)}`, options);
  }

  /**
   * Looks up a user.
   * @param {UserId} user
   * @param {ReadOptions} [options]
   * @returns {Promise<User>}
   */
  async user(user, options) {
    return userOf((await this.#lookUp('user', userName(user), options)).answer);
  }

  /**
   * Looks up at most 10,000 users at one revision.
   * @template {UserId} U
   * @param {readonly U[]} users
   * @param {ReadOptions} [options]
   * @returns {Promise<Map<UserKey<U>, User>>}
   */
  async users(users, options) {
    const { users: found, revision } = (await this.#lookUp('users', userNames(users), options)).answer;
    return byUser(users, (name) => Object.assign(userOf(found[name]), { revision }));
  }

  /**
   * Looks up a connection.
   * @param {string} id
   * @param {ReadOptions} [options]
   * @returns {Promise<Connection | undefined>}
   */
  async connection(id, options) {
    try {
      return camelCased((await this.#lookUp('connection', id, options)).answer);
    } catch (error) {
      if (error instanceof SwitchboardError && 'as_of_revision' in error.body) return undefined;
      throw error;
    }
  }

  /**
   * Counts the subscribers of a topic.
   * @param {string} topic
   * @param {ReadOptions} [options]
   * @returns {Promise<Topic>}
   */
  async topic(topic, options) {
    return camelCased((await this.#lookUp('topic', topic, options)).answer);
  }

  /**
   * Lists all subscribers of a topic. Each page of 1,000 has its own deadline.
   * @param {string} topic
   * @param {ReadOptions} [options]
   * @returns {Promise<TopicMembers>}
   */
  async members(topic, options) {
    /** @type {TopicMembers['members']} */
    const members = [];
    const unknown = new Set();
    let revision;
    for await (const page of this.#pages(`/v1/topics/${segment(topic)}/members`, options)) {
      members.push(...page.members);
      for (const gateway of page.unknown) unknown.add(gateway);
      revision ??= page.revision;
    }
    return { members, unknown: [...unknown], revision };
  }

  /**
   * Lists the members of a topic that a member rule covers. Each page of 1,000 is linearizable, and
   * has its own deadline.
   * @param {string} topic
   * @param {CallOptions} [options]
   * @returns {Promise<TopicUsers>}
   */
  async topicUsers(topic, options) {
    return topicUsersOf(this.#pages(`/v1/topics/${segment(topic)}/users`, options));
  }

  /**
   * Lists the topics of a member rule that have members. Each page of 1,000 is linearizable, and
   * has its own deadline.
   * @param {string} name of the rule
   * @param {CallOptions} [options]
   * @returns {Promise<RuleTopics>}
   */
  async ruleTopics(name, options) {
    return ruleTopicsOf(this.#pages(`/v1/member-rules/${segment(name)}/topics`, options));
  }

  /**
   * Lists the topics of a user.
   * @param {UserId} user
   * @param {ReadOptions} [options]
   * @returns {Promise<UserTopics>}
   */
  async userTopics(user, options) {
    return userTopicsOf(await this.#read(`${userPath(user)}/topics`, options));
  }

  /**
   * Subscribes the current connections of a user to topics.
   * @param {UserId} user
   * @param {readonly string[]} topics
   * @param {CallOptions} [options]
   * @returns {Promise<SubscriptionResult>}
   */
  async subscribe(user, topics, options) {
    checkNames(options, NAMES.change);
    return { refused: [], unanswered: [], ...(await this.#control(user, 'subscribe', { topics }, options)) };
  }

  /**
   * Ends subscriptions of the current connections of a user.
   * @param {UserId} user
   * @param {readonly string[]} topics
   * @param {CallOptions} [options]
   * @returns {Promise<SubscriptionResult>}
   */
  async unsubscribe(user, topics, options) {
    checkNames(options, NAMES.change);
    return { refused: [], unanswered: [], ...(await this.#control(user, 'unsubscribe', { topics }, options)) };
  }

  /**
   * Closes the connections of a user. `pending` lists those that were not gone in time.
   * @param {UserId} user
   * @param {Disconnect & CallOptions} [options]
   * @returns {Promise<{ disconnected: number, pending: string[], revision: number }>}
   */
  async disconnect(user, options = {}) {
    checkNames(options, NAMES.disconnect);
    const { code, reason, devices, except, timeoutMs } = options;
    const body = { code, reason, devices: nonEmpty('devices', devices), except, timeout_ms: timeoutMs };
    return this.#control(user, 'disconnect', body, options, timeoutMs);
  }

  /**
   * Invalidates the tokens that a user has got so far, and closes the connections that have one.
   * @param {UserId} user
   * @param {LogoutOptions & CallOptions} [options]
   * @returns {Promise<Logout>}
   */
  async logout(user, options = {}) {
    checkNames(options, NAMES.logout);
    return camelCased(await this.#control(user, 'logout', logoutBody(options), options));
  }

  /**
   * Closes the connections of a user, and refuses new ones. Replaces an earlier ban.
   * @param {UserId} user
   * @param {BanOptions & CallOptions} [options]
   * @returns {Promise<BanResult>}
   */
  async ban(user, options = {}) {
    checkNames(options, NAMES.ban);
    return this.#change('PUT', `/v1/bans/${segment(userName(user))}`, banBody(options), options, options.timeoutMs);
  }

  /**
   * Lifts a ban. The result is false if the user was not banned.
   * @param {UserId} user
   * @param {CallOptions} [options]
   */
  async unban(user, options) {
    return this.#remove(`/v1/bans/${segment(userName(user))}`, options);
  }

  /**
   * Lists all bans in the order of their users, or the ban of one `user`. Each page of 1,000 has
   * its own deadline.
   * @param {ReadOptions & { user?: UserId }} [options]
   * @returns {Promise<Ban[]>}
   */
  async bans(options = {}) {
    checkNames(options, NAMES.bans);

    const bans = [];
    for await (const page of this.#pages('/v1/bans', options, { user: optionalUserName(options.user) })) {
      bans.push(...page.bans);
    }
    return bans;
  }

  /**
   * Stores the messages of the topics and users that a rule names. An existing rule keeps what is
   * left out.
   * @param {string} name
   * @param {MessageRuleOptions & CallOptions} rule
   * @returns {Promise<MessageRule>}
   */
  async setMessageRule(name, rule) {
    checkRule(name, rule, NAMES.rule);
    return ruleOf(await this.#change('PUT', `/v1/message-rules/${segment(name)}`, ruleBody(rule), rule));
  }

  /**
   * Deletes a rule. The result is false if there was none with this name.
   * @param {string} name
   * @param {CallOptions} [options]
   */
  async deleteMessageRule(name, options) {
    return this.#remove(`/v1/message-rules/${segment(name)}`, options);
  }

  /**
   * Lists the message rules in the order of their names.
   * @param {ReadOptions} [options]
   * @returns {Promise<MessageRule[]>}
   */
  async messageRules(options) {
    return (await this.#read('/v1/message-rules', options)).rules.map(ruleOf);
  }

  /**
   * Tracks the members of the topics that a rule names. An existing rule keeps what is left out.
   * @param {string} name
   * @param {MemberRuleOptions & CallOptions} rule
   * @returns {Promise<MemberRule>}
   */
  async setMemberRule(name, rule) {
    checkRule(name, rule, NAMES.memberRule);
    const path = `/v1/member-rules/${segment(name)}`;
    return memberRuleOf(await this.#change('PUT', path, memberRuleBody(rule), rule, MEMBER_RULE_WAIT_MS));
  }

  /**
   * Deletes a member rule. The result is false if there was none with this name.
   * @param {string} name
   * @param {CallOptions} [options]
   */
  async deleteMemberRule(name, options) {
    return this.#remove(`/v1/member-rules/${segment(name)}`, options);
  }

  /**
   * Lists the member rules in the order of their names.
   * @param {ReadOptions} [options]
   * @returns {Promise<MemberRule[]>}
   */
  async memberRules(options) {
    return (await this.#read('/v1/member-rules', options)).rules.map(memberRuleOf);
  }

  /**
   * Starts a watch. Without `after`, it has every change after this call returns.
   * @overload
   * @param {WatchOptions} [options]
   * @returns {Promise<Watch>}
   */
  /**
   * Starts a watch whose `types` include those of members.
   * @overload
   * @param {MemberWatchOptions} options
   * @returns {Promise<Watch<MemberWatchEvent>>}
   */
  /**
   * Starts a watch whose `types` include `inbox.unconfirmed`.
   * @overload
   * @param {InboxWatchOptions} options
   * @returns {Promise<Watch<InboxWatchEvent>>}
   */
  /**
   * @param {InboxWatchOptions} [options]
   * @returns {Promise<Watch<InboxWatchEvent>>}
   */
  async watch(options = {}) {
    checkNames(options, NAMES.watch);
    nonEmpty('types', options.types);

    const after = options.after ?? (await this.#lookUpWatched(options)).revision;
    return new Watch(this.#cluster, `${after}`, options);
  }

  /**
   * Looks up a user or a topic that a key with patterns may see, if it may have this watch.
   * @param {InboxWatchOptions} options
   */
  #lookUpWatched({ user, prefix, topic }) {
    const name = optionalUserName(user) || prefix;
    return topic && !name ? this.topic(parsePattern(topic).join('-')) : this.user(name || '-');
  }

  /** Ends all watches, and closes the connections to the cluster. */
  close() {
    this.#cluster.close();
  }

  /**
   * @param {Receivers} receivers
   * @param {Push} push
   * @param {PushOptions | undefined} options
   * @returns {Promise<PushResult>}
   */
  async #pushOne(receivers, push, options) {
    checkPush(push, options, NAMES.push);
    const pushed = await this.#push(receivers, pushBody(push), push.timeoutMs, options);
    return 'outcome' in pushed ? pushed : pushResult(pushed.answer, pushed);
  }

  /**
   * Sends all attempts of a push with one key. Throws if the cluster refuses the request.
   * @param {Receivers} receivers
   * @param {object} fields
   * @param {number | undefined} waitMs
   * @param {PushOptions} [options]
   * @returns {Promise<(Attempts & { answer: any }) | Offline | Unsettled>}
   */
  async #push({ path, field }, fields, waitMs, options = {}) {
    const { idempotencyKey = randomUUID(), deadlineMs, signal } = options;
    const body = JSON.stringify(fields);
    const search = query(freshness(options));

    const frame = field === undefined ? undefined : pushFrame(body, field, search, idempotencyKey);
    const route = () => {
      // Node writes a header as Latin-1, and other callers of the API write UTF-8.
      const headers = { 'Idempotency-Key': Buffer.from(idempotencyKey).toString('latin1') };
      return { method: 'POST', path: path() + search, body: Buffer.from(body), headers, changes: true };
    };

    try {
      const { answer, lost } = await this.#cluster.call({ frame, route, deadlineMs, signal, isPush: true, waitMs });
      return { answer, lost, idempotencyKey };
    } catch (error) {
      if (!(error instanceof SwitchboardError)) throw error;
      const result = errorResult(error, { idempotencyKey, lost: false });
      if (result.outcome === 'refused') throw error;
      return result;
    }
  }

  /**
   * @param {'user' | 'users' | 'connection' | 'topic'} kind
   * @param {any} name for `users` a list
   * @param {ReadOptions} [options]
   */
  #lookUp(kind, name, options = {}) {
    const object = kind === 'users' ? name : nameText(name);
    checkNames(options, NAMES.read);

    const body = `{"${kind}":${JSON.stringify(object)}}`;
    const search = query(freshness(options));
    const route = () =>
      kind === 'users'
        ? { method: 'POST', path: `/v1/users:lookup${search}`, body: Buffer.from(body) }
        : { path: `/v1/${kind}s/${segment(object)}${search}` };

    const { deadlineMs, signal } = options;
    return this.#cluster.call({ frame: lookupFrame(body, search), route, deadlineMs, signal });
  }

  /**
   * @param {string} path
   * @param {ReadOptions} [options]
   * @param {Record<string, string | number | undefined>} [parameters]
   */
  async #read(path, options = {}, parameters = {}) {
    checkNames(options, NAMES.read);

    const { deadlineMs, signal } = options;
    const request = { path: path + query({ ...freshness(options), ...parameters }), deadlineMs, signal };
    return (await this.#cluster.call(request)).answer;
  }

  /**
   * @param {string} path
   * @param {ReadOptions | undefined} options
   * @param {Record<string, string | undefined>} [filters]
   * @returns {AsyncGenerator<any>}
   */
  async *#pages(path, options, filters) {
    /** @type {string | undefined} */
    let cursor;
    do {
      const page = await this.#read(path, options, { ...filters, limit: PAGE, cursor });
      yield page;
      cursor = page.next_cursor;
    } while (cursor);
  }

  /**
   * @param {string} path
   * @param {MessageRange & CallOptions} [options]
   */
  #messages(path, options = {}) {
    checkNames(options, NAMES.range);
    const { deadlineMs, signal, ...range } = options;
    return readMessages((page) => this.#read(path, { deadlineMs, signal }, { ...page }), range);
  }

  /**
   * @param {string} path
   * @param {CallOptions} [options]
   * @returns {Promise<number>}
   */
  async #deleteMessages(path, options = {}) {
    checkNames(options, NAMES.change);
    return (await this.#change('DELETE', path, undefined, options)).deleted;
  }

  /**
   * @param {string} path
   * @param {CallOptions} [options]
   * @returns {Promise<boolean>} whether the object existed
   */
  async #remove(path, options) {
    checkNames(options, NAMES.change);
    try {
      await this.#change('DELETE', path, undefined, options);
      return true;
    } catch (error) {
      // An unknown route or app, and a proxy, answer 404 without `applied`.
      if (error instanceof SwitchboardError && error.status === 404 && error.body.error.applied) return false;
      throw error;
    }
  }

  /**
   * @param {UserId} user
   * @param {string} verb
   * @param {object} body
   * @param {CallOptions} [options]
   * @param {number} [waitMs]
   */
  #control(user, verb, body, options, waitMs) {
    return this.#change('POST', `${userPath(user)}/${verb}`, body, options, waitMs);
  }

  /**
   * @param {string} method
   * @param {string} path
   * @param {object | undefined} body
   * @param {CallOptions} [options]
   * @param {number} [waitMs]
   */
  async #change(method, path, body, { deadlineMs, signal } = {}, waitMs = 0) {
    const request = { method, path, body: body && json(body), changes: true };
    return (await this.#cluster.call({ ...request, waitMs, deadlineMs, signal })).answer;
  }
}

/**
 * Checks the options of a rule. One that was read from the cluster also has its name.
 * @param {string} name
 * @param {object} rule
 * @param {import('./spelling.js').Names} names
 */
function checkRule(name, rule, names) {
  checkNames(rule, names, (option) => option === 'name' && Object(rule).name === name);
}

/**
 * @param {'user' | 'connection' | 'topic' | 'session'} kind
 * @param {string} name
 * @returns {Receivers}
 */
function receiver(kind, name) {
  const text = nameText(name);
  return { path: () => `/v1/${kind}s/${segment(text)}/push`, field: `,"${kind}":${JSON.stringify(text)}` };
}

/** @param {UserId} user */
function userPath(user) {
  return `/v1/users/${segment(userName(user))}`;
}

/** @param {Freshness} options */
function freshness({ consistency, minRevision, maxStaleMs }) {
  return { consistency, min_revision: minRevision, max_stale_ms: maxStaleMs };
}

/**
 * @param {any} body
 * @returns {User}
 */
function userOf(body) {
  const user = camelCased(body);
  user.connections = body.connections.map((/** @type {object} */ one) => {
    const connection = camelCased(one);
    connection.user = body.user;
    return connection;
  });
  return user;
}
