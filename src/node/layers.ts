// The whole node: its layers, and what only the wiring needs. `opening.ts` builds it, and `node.ts`
// is its public interface.

import type { Timer } from '../ports/clock.ts';
import type { Discovery } from '../ports/discovery.ts';
import type { FieldsRecord } from './added-fields.ts';
import type { Api } from './api/index.ts';
import type { Control } from './control/index.ts';
import type { Peers } from './peers/index.ts';
import type { Replays } from './replays.ts';
import type { Replicas } from './replica/index.ts';
import type { Life, Shared } from './shared/index.ts';

export interface Layers extends Shared {
  readonly peers: Peers;
  readonly replicas: Replicas;
  readonly control: Control;
  readonly api: Api;
  readonly discovery: Discovery;
  readonly replays: Replays;
  readonly fields: FieldsRecord;
  stopTimer: () => void;
  /** Keeps the process alive until the timer is cancelled. */
  readonly keepAlive: Timer | undefined;
  readonly lifecycle: Life;
}
