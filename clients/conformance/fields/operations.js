/** Operations that the libraries wrap, and the fields that they need not pass on. */

/**
 * Operation of the description. Its answers are samples in which every field has a value.
 * @typedef {object} Operation
 * @property {string} [schema] name of the schema, if the description links none to the answer
 * @property {Record<string, unknown>[]} [forms] answers with fixed values at some paths, because
 *   some fields exclude others. `undefined` leaves a field out
 * @property {string[]} [names] paths that repeat the argument of the call
 * @property {Record<string, unknown[]>} [unusedValues] values of enums that give no result
 * @property {Record<string, string>} [exempt] paths that no library returns, each with the reason
 */

/** Argument of every call: the name of the user, topic, connection or rule. */
export const NAME = 'sample';

const PLAIN_LIST = { revision: 'the libraries return a plain list, which no watch continues' };

const LAST_PAGE = [{ next_cursor: null }];

const MESSAGE_FORMS = [{ 'messages.0.data_b64': undefined }, { 'messages.0.data': undefined }];

/** @type {Operation} */
const EVENT = { schema: 'Event', unusedValues: { type: ['progress'] } };

/**
 * Operations by their `operationId`. `webhook` is the request of the cluster to a webhook.
 * @type {Record<string, Operation>}
 */
export const OPERATIONS = {
  watch: EVENT,
  webhook: { ...EVENT, exempt: { mark: 'only watches send it' } },

  pushToUser: {},
  pushBatch: { forms: [{ 'results.0.stale': undefined }] },
  pushToUsers: {
    forms: [{}, { 'results.0.outcome': 'offline' }],
    names: ['results.0.user'],
    exempt: { outcomes: 'it only counts the results' },
  },
  callUser: { forms: [{ error: undefined }, { reply: undefined }] },

  getUser: { names: ['user', 'connections.0.user'] },
  getUsers: {
    forms: [{ [`users.${NAME}.revision`]: undefined }],
    names: [`users.${NAME}.user`, `users.${NAME}.connections.0.user`],
    exempt: { [`users.${NAME}.revision`]: 'the answer has one revision for all users' },
  },
  getConnection: {},
  listConnections: { forms: LAST_PAGE },
  getTopic: { names: ['topic'] },
  listTopicMembers: { forms: LAST_PAGE },
  listTopicUsers: { forms: LAST_PAGE, names: ['topic'] },
  listRuleTopics: { forms: LAST_PAGE, names: ['rule'] },
  listUserTopics: {
    forms: [{ next_cursor: undefined }, { next_cursor: undefined, unknown: [] }],
    exempt: { next_cursor: 'a request without `limit` gets all topics' },
  },

  subscribeUser: {},
  disconnectUser: {},
  setConnectionMeta: {},
  logOutUser: {},
  banUser: {},
  listBans: { forms: LAST_PAGE, exempt: PLAIN_LIST },

  listUserMessages: { forms: MESSAGE_FORMS },
  confirmUserMessages: {},
  deleteUserMessages: {},
  setMessageRule: {},
  listMessageRules: { exempt: PLAIN_LIST },
  setMemberRule: {},
  listMemberRules: { exempt: PLAIN_LIST },
};
