// A bank with messages and workflows loses its quorum permanently. The last node has been cut off
// from each partition at another time, often as its leader. The cluster that a recovery makes of
// its disk must have the exact sum once the plan's list is applied, and no run may wait unseen.

import { isKommanderError } from '../../../src/base/errors.ts';
import type { OldStore } from '../../../src/offline/recovery/survivors.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { openWorkflows, type Workflows, workflowMachine } from '../../../src/workflows/index.ts';
import {
  applyList,
  arrive,
  bank,
  driven,
  machines,
  move,
  pass,
} from '../../support/moving-bank.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { recoverInto } from '../../support/recovered-cluster.ts';
import type { Model, ModelProcess, ModelRun } from './support/model.ts';

const counters = {
  sending: 'listed messages whose sending was lost',
  exact: 'recoveries with a list, after which the sum was checked',
  receipt: 'listed messages whose receipt was lost',
  ofRuns: 'listed messages of runs',
  hidden: 'plans that have warned of messages in snapshots',
  doubted: 'runs that have stayed a finding',
} as const;
type Run = ModelRun<keyof typeof counters>;

const accountCount = 8;
const working = { leaseMs: 2_000 };

/** The simulator watches the first partition, which the bank does not use. */
function idle(): StateMachine {
  return { apply() {}, snapshot: () => new Uint8Array(0), restore() {} };
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['calm', 'pauses'],
  counters,
  needsRealTurns: true,
  cluster: (random) => ({
    nodes: 3,
    partitions: 1,
    clients: 6,
    durationMs: 3_500,
    machines: 'inMemory',
    settings: {
      tickMs: 50,
      electionTicks: 6,
      heartbeatTicks: 2,
      checkpointEntries: oneOf(random, [20, 250_000, 250_000, 250_000]),
      trailingEntries: oneOf(random, [0, 4_096]),
      appendBytesMax: 1_048_576,
      queuedEntriesMax: 1_024,
    },
  }),
  begin(run) {
    const { nodeIds, durationMs } = run.settings;
    const survivorId = oneOf(run.random, nodeIds);
    const workerId = nodeIds.find((nodeId) => nodeId !== survivorId);
    const cutTimes = Array.from({ length: 8 }, () => durationMs * (1 - run.random.unit() / 4));
    const flows = new Map<ModelProcess, Workflows>();
    let runCount = 0;
    return {
      stateMachine: idle,
      nodeOptions: () => ({ machines }),
      delayOf(item, from, to) {
        const cutMs = item.kind === 'raft' ? cutTimes[item.partitionId] : undefined;
        const isCut = [from, to].includes(survivorId) && run.nowMs() > (cutMs ?? Infinity);
        return isCut ? Infinity : 0;
      },
      async actor(process) {
        const own = openWorkflows(process.node);
        flows.set(process, own);
        if (process.node.nodeId === workerId) {
          if (run.nowMs() < 1_000) await split(process);
          own.work([move, arrive], working);
        }
        await process.over;
        await own.close({ timeoutMs: 0 });
      },
      async client(client) {
        const { random } = client;
        // Each write leaves a session, and the simulator checks all of them after every step.
        await run.sleep(Math.max(1, durationMs / 2 - run.nowMs()));
        const [from, to] = [0, 1].map(() => run.key(random.below(accountCount))) as [
          string,
          string,
        ];
        const transfer = { from, to, cents: 1 + random.below(1_000) };
        const id = random.below(4) === 0 ? `${++runCount}` : undefined;
        await client.call(async (process) => {
          if (id === undefined) await process.node.service(bank).transfer(transfer);
          else await flows.get(process)?.start(move, transfer, { id });
        }, 100);
      },
      survivorIds: [survivorId],
      recover: (stores) => checkRecovery(run, stores),
    };
  },
};

async function split({ node }: ModelProcess): Promise<void> {
  try {
    await node.service(bank).sum();
    await node.splitPartition(bank);
    await node.service(workflowMachine).counts();
    await node.splitPartition(workflowMachine);
  } catch (error) {
    if (!isKommanderError(error)) throw error;
  }
}

async function checkRecovery(run: Run, stores: readonly OldStore[]): Promise<void> {
  const settings = { machines, tickMs: 50, electionTicks: 4 };
  await using fresh = nodeCluster({ nodes: 1, machine: idle, settings });
  const { unsettledMessages: list, hasAllUnsettled } = await recoverInto(fresh, stores);
  for (const { lost, run: key } of list) {
    run.count(lost);
    if (key !== undefined) run.count('ofRuns');
  }
  const node = fresh.node('a');
  const flows = openWorkflows(node);
  flows.work([move, arrive], working);
  await driven(fresh, applyList({ node, flows }, list, run.settings.seed % 2 === 0));
  const open = await openRunsAtRest(fresh, flows);
  const { findings } = await driven(fresh, node.explain());
  for (const { workflow, id, isUnsettled, waitsFor } of open) {
    const isNamed = findings.some(({ summary }) => summary.includes(`"${workflow}" has runs`));
    // Behind a run that is a finding, others may wait for its place.
    const isSeen = isUnsettled ? isNamed : open.some((other) => other.isUnsettled);
    const what = (): string => `${workflow}/${id} waits for ${waitsFor}`;
    run.check(isSeen && !hasAllUnsettled, 'After a recovery, a run goes on or is a finding', what);
    run.count('doubted');
  }
  const sum = await driven(fresh, node.service(bank).sum());
  await driven(fresh, flows.close({ timeoutMs: 0 }));
  if (!hasAllUnsettled) return run.count('hidden');
  const what = (): string => `it is off by ${sum}, after ${JSON.stringify(list)}`;
  run.check(sum === 0, "The sum of a bank is exact once the plan's list is applied", what);
  if (list.length > 0) run.count('exact');
}

/** The runs that have not ended when none has moved for five seconds, or none is left. */
async function openRunsAtRest(fresh: NodeCluster, flows: Workflows) {
  let before = '';
  for (let stillCount = 0; ; stillCount++) {
    await pass(fresh, 500);
    const all = await driven(fresh, flows.list({ limit: 1_000 }));
    const open = all.filter(({ status }) => status !== 'completed');
    if (JSON.stringify(open) !== before) stillCount = 0;
    before = JSON.stringify(open);
    if (open.length === 0 || stillCount === 10) return open;
  }
}
