/** Public names of the package. */

export { HandlerError, SwitchboardError } from './errors.js';
export { Registry } from './registry/registry.js';
export { Service } from './service.js';
export { TokenSigner, escapePattern } from './tokens.js';
export { Watch } from './watch.js';
export { WebhookVerifier } from './webhooks.js';

/**
 * @typedef {import('./access.js').Ban} Ban
 * @typedef {import('./access.js').BanOptions} BanOptions
 * @typedef {import('./access.js').BanResult} BanResult
 * @typedef {import('./access.js').Logout} Logout
 * @typedef {import('./access.js').LogoutOptions} LogoutOptions
 * @typedef {import('./calls.js').CallResult} CallResult
 * @typedef {import('./calls.js').ConnectionCallOptions} ConnectionCallOptions
 * @typedef {import('./calls.js').UserCallOptions} UserCallOptions
 * @typedef {import('./cluster.js').CallOptions} CallOptions
 * @typedef {import('./cluster.js').ClusterSettings} ClusterSettings
 * @typedef {import('./events.js').Change} Change
 * @typedef {import('./events.js').ChangeType} ChangeType
 * @typedef {import('./events.js').Compacted} Compacted
 * @typedef {import('./events.js').InboxChange} InboxChange
 * @typedef {import('./events.js').MemberChange} MemberChange
 * @typedef {import('./events.js').MemberChangeType} MemberChangeType
 * @typedef {import('./members.js').MemberRule} MemberRule
 * @typedef {import('./members.js').MemberRuleOptions} MemberRuleOptions
 * @typedef {import('./members.js').RuleTopics} RuleTopics
 * @typedef {import('./members.js').TopicUsers} TopicUsers
 * @typedef {import('./members.js').UserTopics} UserTopics
 * @typedef {import('./message-rules.js').MessageRule} MessageRule
 * @typedef {import('./message-rules.js').MessageRuleOptions} MessageRuleOptions
 * @typedef {import('./messages.js').InboxState} InboxState
 * @typedef {import('./messages.js').MessageRange} MessageRange
 * @typedef {import('./messages.js').Messages} Messages
 * @typedef {import('./messages.js').StoredMessage} StoredMessage
 * @typedef {import('./pushes.js').BatchItem} BatchItem
 * @typedef {import('./pushes.js').Push} Push
 * @typedef {import('./pushes.js').PushOptions} PushOptions
 * @typedef {import('./pushes.js').PushResult} PushResult
 * @typedef {import('./pushes.js').Refused} Refused
 * @typedef {import('./pushes.js').UserResult} UserResult
 * @typedef {import('./registry/deliveries.js').Client} Client
 * @typedef {import('./registry/deliveries.js').Message} Message
 * @typedef {import('./registry/health.js').RegistryStatus} RegistryStatus
 * @typedef {import('./registry/open-calls.js').IncomingCall} IncomingCall
 * @typedef {import('./registry/registration.js').Owner} Owner
 * @typedef {import('./registry/registration.js').RegisterOptions} RegisterOptions
 * @typedef {import('./registry/registration.js').Registration} Registration
 * @typedef {import('./registry/registry.js').RegistrySettings} RegistrySettings
 * @typedef {import('./registry/rooms.js').MemberEvent} MemberEvent
 * @typedef {import('./trace.js').Trace} Trace
 * @typedef {import('./service.js').Connection} Connection
 * @typedef {import('./service.js').ReadOptions} ReadOptions
 * @typedef {import('./service.js').Topic} Topic
 * @typedef {import('./service.js').User} User
 * @typedef {import('./tokens.js').Rights} Rights
 * @typedef {import('./users.js').UserId} UserId
 * @typedef {import('./watch.js').InboxWatchEvent} InboxWatchEvent
 * @typedef {import('./watch.js').InboxWatchOptions} InboxWatchOptions
 * @typedef {import('./watch.js').MemberWatchEvent} MemberWatchEvent
 * @typedef {import('./watch.js').MemberWatchOptions} MemberWatchOptions
 * @typedef {import('./watch.js').WatchEvent} WatchEvent
 * @typedef {import('./watch.js').WatchOptions} WatchOptions
 */
