/** Types of the client, which the listener serves beside this page. */
export * from '../../../clients/js/src/index.js';
