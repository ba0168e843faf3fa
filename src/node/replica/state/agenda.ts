// What the services in the partitions that this node leads are waiting for.

import type { Agenda } from '../../../ports/service-steps.ts';
import type { Partition } from './partition.ts';

export interface Agendas {
  /** Led partitions whose state may have changed since their machine was last asked. */
  readonly changed: Set<Partition>;
  /** The last agenda of each led partition that has timers, or a later version to switch to. */
  readonly pending: Map<Partition, Agenda>;
  /** Partitions whose machine is being asked, or whose step is not applied yet. */
  readonly busy: Set<Partition>;
}

export function newAgendas(): Agendas {
  return { changed: new Set(), pending: new Map(), busy: new Set() };
}
