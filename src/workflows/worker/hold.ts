// What the parts of an execution know of their worker, and of its hold on the run. Only
// `execution.ts` changes the `Hold`.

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

/** A worker's hold on one run. */
export interface Hold {
  readonly host: Host;
  /** The newest claim. A run that has waited goes on with a new one. */
  readonly claim: ClaimedRun;
  /** The version of the service. Earlier ones lack some notes and features. */
  readonly version: number;
  /** Nothing may be written under the lease any more. */
  readonly isLost: boolean;
  /** Makes the execution look for something to do. */
  wake(): void;
}
