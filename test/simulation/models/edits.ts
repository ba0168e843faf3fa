// A command is edited without a new version, against the manual: at a graceful stop of all nodes,
// at a kill, or in a rolling restart, among joins, rebuilds and restores. No acknowledged result
// may ever change, on any replica or in any restore. If a start is refused, the operator takes the
// way on that the refusal names, and the cluster must work again.

import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { defineMachine, type KommanderNode } from '../../../src/index.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import type { NodeId } from '../../../src/ports/transport.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { oneOf } from '../../../src/testing/simulation/plan/options.ts';
import { profiles } from '../../../src/testing/simulation/plan/profiles.ts';
import { restoredAt } from '../../support/continuous-backups.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { type Model, type ModelProcess, type ModelRun, within } from './support/model.ts';
import { answerOf } from './support/model-run.ts';

const counters = {
  edited: 'a command was acknowledged under other code than the one before it',
  replayRefused: 'a start was refused because it would run commands again',
  peerRefused: 'a start was refused beside a peer with other code',
  rebuilt: 'the operator rebuilt a replica',
  restored: 'a recovery point was restored under the deployed code',
  restoreRefused: 'a recovery point needed earlier code',
} as const;
type Run = ModelRun<keyof typeof counters>;

const kinds = ['stop', 'kill', 'rolling'] as const;
const rule = 'No acknowledged result ever changes';
const wayOnRule = 'The cluster works again after the way on';
const patience = { timeoutMs: 10_000 } as const;
/** How long the operator gives the former code, before another refusal may change the plan. */
const wayOnMs = 6_000;

/** Each needs a text of its own, and a command sees no constant outside it. */
const editions = [
  (state: never, id: number) => book(state, id, 1_000),
  (state: never, id: number) => book(state, id, 950),
  (state: never, id: number) => book(state, id, 900),
  (state: never, id: number) => book(state, id, 850),
];

function book(state: Map<number, number> | Database, id: number, cents: number): number {
  if (state instanceof Map) state.set(id, cents);
  else state.run('REPLACE INTO receipts VALUES (?, ?)', id, cents);
  return cents;
}

function all(state: Map<number, number> | Database): (readonly [number, number])[] {
  if (state instanceof Map) return [...state];
  const rows = state.all<{ id: number; cents: number }>('SELECT id, cents FROM receipts');
  return rows.map(({ id, cents }) => [id, cents]);
}

function shopsOf(isInSqlite: boolean) {
  const initial = isInSqlite
    ? sqlite({ schema: 'CREATE TABLE receipts (id INTEGER PRIMARY KEY, cents INT)' })
    : () => new Map<number, number>();
  return editions.map((buy) =>
    defineMachine({ initial: initial as () => never, commands: { buy }, queries: { all } }),
  );
}
type Shop = ReturnType<typeof shopsOf>[number];

interface Story {
  readonly run: Run;
  readonly shops: readonly Shop[];
  readonly store: MemoryStore;
  /** What callers were told, by the id of the command. */
  readonly receipts: Map<number, number>;
  /** The code of the next start, and of the node with which a rolling restart begins. */
  wanted: Shop;
  trial: { readonly nodeId: NodeId; readonly shop: Shop } | undefined;
  isKilling: boolean;
  /** The time of the next deployment. */
  busyUntilMs: number;
  /** The operator follows a refusal until then. */
  wayOnUntilMs: number;
  /** The code of each node's newest process, and of its last one that has opened. */
  readonly started: Map<NodeId, Shop>;
  readonly opened: Map<NodeId, Shop>;
  /** When the last process opened with other code than the one before it. */
  changedMs: number;
  refusedMs: number;
  /** Those that are open, and not removed. */
  readonly processes: Set<ModelProcess>;
  /** The option with which the operator has given up a lost node. */
  accepted: { acceptOutcomesUntil?: string };
  callCount: number;
  isFinished: boolean;
}

export const model: Model<StateMachine, keyof typeof counters> = {
  profiles: ['quick', 'calm', 'fleet', 'snapshots', 'pauses', 'idle'],
  counters,
  // A deployment takes seconds, so the faults are further apart than usual.
  cluster: (_random, profile) => ({
    faults: { ...profiles[profile], gapMs: [800, 1_500, 3_000] },
    machines: 'inMemory',
    partitions: 1,
    clients: 2,
    // With the shortest ticks, most of a run's time would go into heartbeats.
    settings: { tickMs: 50 },
    durationMs: 20_000,
  }),
  begin(run) {
    const shops = shopsOf(run.random.below(3) === 0);
    const story: Story = {
      run,
      shops,
      store: memoryStore(),
      receipts: new Map(),
      wanted: must(shops[0], 'there are editions'),
      trial: undefined,
      isKilling: false,
      busyUntilMs: 600,
      wayOnUntilMs: 0,
      started: new Map(),
      opened: new Map(),
      changedMs: 0,
      refusedMs: 0,
      processes: new Set(),
      accepted: {},
      callCount: 0,
      isFinished: false,
    };
    const usualKinds = oneOf(run.random, [kinds, ...kinds.map((kind) => [kind])]);
    return {
      stateMachine: () => ({ apply() {}, snapshot: () => new Uint8Array(0), restore() {} }),
      nodeOptions(nodeId) {
        const shop = codeFor(story, nodeId);
        story.started.set(nodeId, shop);
        return { machines: { shop }, backup: { to: story.store }, ...story.accepted };
      },
      expectsRefusal: (nodeId, error) => takesWayOn(story, nodeId, error),
      actor: (process) => follow(story, process),
      async client(client) {
        if (client.id === 0 && run.nowMs() >= story.busyUntilMs)
          deploy(story, oneOf(client.random, usualKinds));
        await client.call(async (process) => {
          await buy(story, process.node);
          if (client.random.below(4) === 0) await checkReplica(story, process.node, 'local');
          if (client.random.below(40) === 0) await rebuildAny(story, process);
        });
      },
      recover: () => checkRestores(story),
      async finish() {
        // The faults may have ended in the middle of a deployment, or of a way on.
        const endMs = run.nowMs() + 5 * wayOnMs;
        do await run.sleep(3_000);
        while (run.nowMs() < Math.min(story.refusedMs + 3_000, endMs));
        story.isFinished = true;
        run.check(run.nowMs() < endMs, wayOnRule, () => 'starts are still refused');
        for (const process of story.processes) {
          const answer = await within(process, () =>
            answerOf(async () => {
              await buy(story, process.node, patience);
              await checkReplica(story, process.node, 'linearizable');
            }),
          );
          const what = (): string => `${process.node.nodeId} answers ${JSON.stringify(answer)}`;
          run.check(answer?.kind === 'done', wayOnRule, what);
        }
      },
    };
  },
};

function codeFor({ wanted, trial }: Story, nodeId: NodeId): Shop {
  return trial?.nodeId === nodeId ? trial.shop : wanted;
}

function deploy(story: Story, kind: (typeof kinds)[number]): void {
  const { run, shops, wanted } = story;
  const shop = oneOf(
    run.random,
    shops.filter((each) => each !== wanted),
  );
  run.note('deploy', { kind, edition: shops.indexOf(shop) });
  story.busyUntilMs = run.nowMs() + 1_000 + run.random.below(5_000);
  story.isKilling = kind === 'kill';
  // A first node that has been accepted lets the rolling restart go on.
  if (story.trial !== undefined) {
    story.wanted = story.trial.shop;
    story.trial = undefined;
  } else if (kind === 'rolling')
    story.trial = { nodeId: oneOf(run.random, [...story.opened.keys(), 'a']), shop };
  else story.wanted = shop;
}

/** Restarts its process when that has other code than is wanted. */
async function follow(story: Story, process: ModelProcess): Promise<void> {
  const { run, started, opened } = story;
  const { node } = process;
  const shop = must(started.get(node.nodeId), 'it was started');
  if (opened.get(node.nodeId) !== shop) story.changedMs = run.nowMs();
  opened.set(node.nodeId, shop);
  story.processes.add(process);
  void process.end.then(() => story.processes.delete(process));
  node.on('removed', () => story.processes.delete(process));
  while (codeFor(story, node.nodeId) === shop) {
    if (story.isFinished) return;
    if (run.isOver) story.trial = undefined;
    if (await awaitsLostNode(story, node)) break;
    await process.sleep(20 + process.random.below(200));
  }
  if (!story.isKilling) await answerOf(() => node.close());
  // Some nodes stay down while the others go on with the new code.
  process.restart(oneOf(process.random, [300, 300, 600, 2_500]));
}

/** What only a lost node knew may change, once the operator has accepted that. */
async function awaitsLostNode(story: Story, node: KommanderNode): Promise<boolean> {
  const { run } = story;
  if (!run.isOver || !run.settings.nodeIds.some((nodeId) => run.isLost(nodeId))) return false;
  const answer = await answerOf(() => node.explain());
  const findings = answer.kind === 'done' ? answer.value.findings : [];
  const { nextStep = '' } =
    findings.find(({ cause, nodeId }) => cause === 'code-edited' && nodeId === node.nodeId) ?? {};
  const [, peer = '', until] = /^Start (\w+) with.*-until (\S+)`/.exec(nextStep) ?? [];
  if (until === undefined || !run.isLost(peer)) return false;
  story.accepted = { acceptOutcomesUntil: until };
  story.refusedMs = run.nowMs();
  story.isKilling = false;
  story.receipts.clear();
  return true;
}

function takesWayOn(story: Story, nodeId: NodeId, error: unknown): boolean {
  const { run } = story;
  if (!isKommanderError(error, 'APPLY_FAILED')) return false;
  const { acceptCode, acceptOutcomesUntil } = error.details as Record<string, unknown>;
  if (acceptCode === undefined && acceptOutcomesUntil === undefined) return false;
  run.count(acceptCode === undefined ? 'replayRefused' : 'peerRefused');
  story.refusedMs = run.nowMs();
  // It gets the code of its peers, or they are being stopped already.
  if (story.trial?.nodeId === nodeId) story.trial = undefined;
  else if (acceptOutcomesUntil !== undefined && run.nowMs() >= story.wayOnUntilMs) {
    story.wanted = must(story.opened.get(nodeId), 'only a node that has run can replay');
    story.isKilling = false;
    story.trial = undefined;
    story.wayOnUntilMs = run.nowMs() + wayOnMs;
    story.busyUntilMs = story.wayOnUntilMs;
  }
  return true;
}

function shopAt({ started }: Story, node: KommanderNode) {
  return node.service(must(started.get(node.nodeId), 'it was started'));
}

async function buy(
  story: Story,
  node: KommanderNode,
  options = { timeoutMs: 1_500 },
): Promise<void> {
  const { run, receipts } = story;
  const id = ++story.callCount;
  const cents = await shopAt(story, node).buy(id, options);
  if (receipts.size > 0 && [...receipts.values()].at(-1) !== cents) run.count('edited');
  receipts.set(id, cents);
}

async function checkReplica(
  story: Story,
  node: KommanderNode,
  consistency: 'local' | 'linearizable',
): Promise<void> {
  const known = [...story.receipts.keys()];
  const timeoutMs = consistency === 'local' ? 500 : patience.timeoutMs;
  const found = new Map(await shopAt(story, node).all(undefined, { consistency, timeoutMs }));
  checkReceipts(story, found, node.nodeId);
  const lost = known.find((id) => consistency === 'linearizable' && !found.has(id));
  story.run.check(lost === undefined, rule, () => `${node.nodeId} lacks command ${lost}`);
}

function checkReceipts({ run, receipts }: Story, found: Map<number, number>, where: string): void {
  for (const [id, cents] of found) {
    const told = receipts.get(id) ?? cents;
    run.check(told === cents, rule, () => `command ${id} gave ${told}, and ${where} has ${cents}`);
  }
}

async function rebuildAny(story: Story, { node, random }: ModelProcess): Promise<void> {
  const from = oneOf(random, story.run.settings.nodeIds);
  if (from === node.nodeId) return;
  const { partitionId } = node.route('', story.started.get(node.nodeId) ?? story.wanted);
  await node.rebuild(partitionId, { nodeId: node.nodeId, from, timeoutMs: 2_000 });
  story.run.count('rebuilt');
}

/** The newest point needs the deployed code. An earlier one may need the code of its time. */
async function checkRestores(story: Story): Promise<void> {
  const { run, shops, wanted } = story;
  const beganMs = run.wallMs() - run.nowMs();
  const times = [0, 1].map(() => new Date(beganMs + run.random.below(Math.ceil(run.nowMs()))));
  for (const at of [undefined, ...times]) {
    let outcome = await tryRestore(story, wanted, at);
    if (outcome !== 'absent') run.count(outcome === 'refused' ? 'restoreRefused' : 'restored');
    const isDue = at === undefined && run.nowMs() > story.changedMs + 10_000;
    run.check(
      !isDue || outcome === 'right',
      'The newest point restores under the deployed code',
      () => outcome,
    );
    for (const shop of shops)
      if (outcome === 'refused') outcome = await tryRestore(story, shop, at);
    run.check(
      outcome !== 'refused',
      'Some code restores each point',
      () => `none restores ${at?.toISOString()}`,
    );
  }
}

async function tryRestore(
  story: Story,
  shop: Shop,
  at: Date | undefined,
): Promise<'right' | 'refused' | 'absent'> {
  try {
    const machine = () => ({ apply() {}, snapshot: () => new Uint8Array(0), restore() {} });
    await using fresh = await restoredAt(story.store, at, {
      machine,
      settings: { machines: { shop } },
    });
    const found = await fresh.drive(fresh.node('a').service(shop).all(undefined, patience));
    checkReceipts(story, new Map(found), `the restore to ${at?.toISOString() ?? 'the end'}`);
    return 'right';
  } catch (error) {
    if (isKommanderError(error, 'APPLY_FAILED')) return 'refused';
    if (
      isKommanderError(error, 'BACKUP_CORRUPT') &&
      error.message.includes('no recovery point was stored')
    )
      return 'absent';
    if (isKommanderError(error, 'INVALID_OPTION') && /^(?:at|from)$/.test(error.details.option))
      return 'absent';
    throw error;
  }
}
