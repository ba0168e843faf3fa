// An execution is one workflow run on one worker. Its parts see the worker through `Host`, and the
// state of the run's lease through `Hold`. Only `execution.ts` changes the `Hold`.

import type { Link } from '../link.ts';
import type { ClaimedRun } from '../service/views.ts';
import type { Reporter } from './error-reports.ts';

/** What an execution needs of its worker. */
export interface Host {
  readonly link: Link;
  readonly reporter: Reporter;
  readonly leaseMs: number;
  readonly isStopping: boolean;
}

/** A worker's lease on one run. */
export interface Hold {
  readonly host: Host;
  /**
   * The run and its lease, as the service has last handed them out. A run that has waited gets a
   * new claim.
   */
  readonly claim: ClaimedRun;
  /** The version of the service. Earlier ones lack some notes and features. */
  readonly version: number;
  /** Nothing may be written under the lease any more. */
  readonly isLost: boolean;
  /** Makes the execution look for something to do. */
  wake(): void;
}
