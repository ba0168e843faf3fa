// Generated workflows, among faults of their workers, cancellations, retries, deployments and
// restores. Their effects go into a ledger outside the cluster. A completed run has each effect
// once, and relies on none that was undone. A failed or cancelled one has none, or names those that
// remain. Three kinds of effect need not be named:
//
// - the effect of an attempt that afterwards threw an error;
// - the effect of a step that a completed run has done, if a deployment has since removed it;
// - whatever a failed or cancelled run did before it continued as new.
//
// The model never forces a retry, and has no workers of earlier releases. For a run that began
// before a restore, it checks only the idempotency keys, the ids of the run's children, and that
// the run ends.
//
// Here the service runs on a single copy, so that the time goes to the runs, and the nodes only
// host the workers. `workflows-replicated.ts` runs it in the cluster.

import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { Model } from './support/model.ts';
import { type CopyCounter, type Counter, copyCounters, counters } from './workflows/counters.ts';
import { workflowParts } from './workflows/model.ts';
import { SingleCopy } from './workflows/single-copy.ts';

export const model: Model<StateMachine, Counter | CopyCounter> = {
  profiles: ['calm'],
  counters: { ...counters, ...copyCounters },
  needsRealTurns: true,
  cluster: () => ({
    nodes: 3,
    partitions: 1,
    clients: 8,
    durationMs: 10_000,
    machines: 'inMemory',
    settings: { tickMs: 200, electionTicks: 6, heartbeatTicks: 2 },
  }),
  begin: (run) =>
    workflowParts(run, 2, (service, onRestore) => {
      const copy = new SingleCopy(run, service);
      if (run.random.below(3) === 0) void copy.backUpAndRestore(onRestore);
      return () => copy.access();
    }),
};
