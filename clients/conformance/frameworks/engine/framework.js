/** Types of what the folder of a framework provides. */

/**
 * @import { Server, Variables } from '../../harness/server.js'
 * @import { Dice } from './dice.js'
 * @import { Fleet } from './fleet.js'
 * @import { Transcript } from './transcript.js'
 */

/**
 * @typedef {(fleet: Fleet, transcript: Transcript) => Promise<void>} Script runs on both adapters
 * @typedef {(fleet: Fleet) => Promise<void>} Check runs on our adapter, and throws if it fails
 */

/**
 * Default export of the folder's `index.js`.
 * @typedef {object} Framework
 * @property {string} command shell command of a server
 * @property {Record<string, Variables>} variants settings of our adapter; each gets a fleet
 * @property {string[]} [quickVariants] variants of the group `transcripts`; by default all
 * @property {Variables} [reference] settings of the fleet on Redis
 * @property {Record<string, Script>} scripts
 * @property {(fleet: Fleet, transcript: Transcript, dice: Dice) => Promise<void>} random one round.
 *   Its steps note an `Observation`, and it has five volleys, by which a fault takes its course
 * @property {Record<string, Check>} [checks] quick cases, which run with the transcripts
 * @property {(server: Server, user: string) => Promise<Peer>} connect ends when it is served
 * @property {string[]} faultRooms stems of the rooms under faults; the first one is targeted
 * @property {string[]} [faultVariants] variants under faults; by default the first one
 * @property {Record<string, Check>} [faults] faults beside the common ones
 */

/**
 * Client in the common faults. It never reconnects.
 * @typedef {object} Peer
 * @property {(room: string) => Promise<unknown>} join ends when the server has awaited the join
 * @property {(room: string, text: string) => Promise<unknown>} send ends when the server has sent
 *   the text through the adapter. Sends of one peer keep their order
 * @property {(path: string) => void} block makes the server create this file, and block its event
 *   loop while the file exists
 * @property {string[]} received texts from rooms, in the order of their arrival
 * @property {number} missed how often the adapter said that this socket may have missed a message
 * @property {boolean} isOpen
 * @property {() => void} close
 */

export {};
