// The model of `workflows.ts`, with the service in the cluster: its state passes through snapshots,
// splits and merges, and its timers, events and messages are the real ones.

import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import type { Model } from './support/model.ts';
import { throughNode } from './workflows/access.ts';
import { type Counter, counters } from './workflows/counters.ts';
import { workflowParts } from './workflows/model.ts';

export const model: Model<StateMachine, Counter> = {
  profiles: ['swarm', 'ranges', 'pauses'],
  counters,
  needsRealTurns: true,
  cluster: (random) => ({
    nodes: 3,
    partitions: oneOf(random, [1, 2]),
    clients: 2,
    durationMs: 10_000,
    machines: 'inMemory',
    settings: {
      tickMs: 50,
      electionTicks: 6,
      heartbeatTicks: 2,
      checkpointEntries: oneOf(random, [200, 250_000]),
      appendBytesMax: 1_048_576,
      queuedEntriesMax: 1_024,
    },
  }),
  begin: (run) =>
    workflowParts(
      run,
      1,
      (service) =>
        ({ node }) =>
          throughNode(node, service),
    ),
};
