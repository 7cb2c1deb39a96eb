/** Bodies of the HTTP API with the console's own fields, and parts that have no name there. */

import type * as Api from './bodies.js';

export type Role = Api.KeyDetails['roles'][number];

export interface Member extends Api.Member {
  /** From `loading` of the cluster. */
  isLoading?: boolean;
  /** From the list of processes. */
  version?: Api.Process['version'] | undefined;
  isStalled?: boolean;
  lacksMajority?: boolean;
}

export interface Gateway extends Api.Gateway {
  /** Number of servers whose carrier this gateway is. */
  streams?: number;
  /** From the list of processes. */
  version?: Api.Process['version'] | undefined;
  /** From `PushStats`. */
  failure?: Api.FailingGateway | undefined;
  takesNoPushes?: boolean;
  /** All gateways that share a `deliver_url` with another one, if this is one of them. */
  sharing?: string[] | undefined;
  /** Only in the row of a gateway that was lost. */
  lostAt?: string;
}

/** Body of the error of a call, which a proxy may have written. */
export interface CallRefusal extends Partial<Api.ErrorBody> {
  reason?: string;
  connections?: { connection: string; device: string }[];
}
