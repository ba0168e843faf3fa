// One seeded run of the real client against the real routes. Requests are lost, repeated and held
// up beyond `sessionMs`; nodes and clients pause, partitions split, a replica stops, and the clocks
// of clients are wrong. No write may take effect twice, and none whose error denies it at all.

import { must } from '../../../src/base/assert.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { type Client, createClient } from '../../../src/client/with-recipes.ts';
import type { BusyLoop } from '../../support/busy-loops.ts';
import { type Host, openCluster, sessionMs, tally } from './cluster.ts';
import { balancedUrl, type FaultyProxy, faultyFetch, pick } from './proxy.ts';

const hourMs = 3_600_000;
const nodeUrls = [1, 2, 3].map((port) => `http://127.0.0.1:${port}`);

interface Write {
  readonly id: string;
  /** `create` is a put with `ifIndex: 0`, which fails if it runs a second time. */
  readonly kind: 'command' | 'put' | 'create';
  /** Nothing stands in its way. */
  readonly mustSucceed: boolean;
  /** The index of a put, or the result of a command. */
  outcome?: PromiseSettledResult<number | string>;
}

interface Run extends FaultyProxy {
  readonly writes: Write[];
}

interface Site {
  readonly loop: BusyLoop;
  readonly client: Client;
  /** How far its wall clock is ahead. */
  clockErrorMs: number;
}

/** @returns the broken rules, and how many writes were made */
export async function runFaults(
  seed: number,
): Promise<{ violations: string[]; writeCount: number }> {
  await using cluster = await openCluster(seed);
  const random = seededRandom(seed);
  const run: Run = { cluster, random, faultShare: 0, copiedIds: new Set(), writes: [] };
  const clockErrorsMs = [
    0,
    -5 * hourMs,
    5 * hourMs,
    2 * sessionMs,
    random.below(sessionMs) - sessionMs / 2,
  ];
  const sites = clockErrorsMs.map((errorMs) => openSite(run, errorMs));
  async function writeEverywhere(): Promise<void> {
    for (const site of sites) writeBurst(run, site, true);
    await cluster.time.run(2_000);
  }
  await writeEverywhere();

  run.faultShare = pick(random, [0.1, 0.3, 0.5]);
  for (let step = 0; step < 100; step++) {
    if (random.unit() < 0.08) injectFault(run, pick(random, sites));
    // A client that has never had an answer can only guess the time.
    const isNew = random.unit() < 0.1;
    const site = isNew ? openSite(run, hourMs * (random.below(3) - 1)) : pick(random, sites);
    writeBurst(run, site, false);
    await cluster.time.run(random.below(800));
  }
  run.faultShare = 0;
  await cluster.time.run(6 * sessionMs);
  await writeEverywhere();
  await stopReplica(run);

  const { loop, client } = openSite(run, 0, nodeUrls.slice(0, 2));
  const checks = loop.run(() => Promise.all(run.writes.map((write) => check(run, client, write))));
  const violations = (await cluster.drive(checks)).flatMap((problem, at) =>
    problem === undefined ? [] : `${problem}: ${JSON.stringify(run.writes[at])}`,
  );
  return { violations, writeCount: run.writes.length };
}

function openSite(
  run: Run,
  clockErrorMs: number,
  urls = pick(run.random, [nodeUrls, [balancedUrl]]),
): Site {
  const loop = run.cluster.newLoop();
  const client = createClient({
    urls,
    fetch: faultyFetch(run, loop),
    batch: run.random.unit() < 0.8,
  });
  const site = { loop, client, clockErrorMs };
  const rightMs = loop.wallMs.bind(loop);
  loop.wallMs = () => rightMs() + site.clockErrorMs;
  return site;
}

/** Concurrent writes, so that the client makes batches and groups. */
function writeBurst(run: Run, { loop, client }: Site, mustSucceed: boolean): void {
  const { random } = run;
  const kind = pick(random, ['command', 'command', 'put', 'create'] as const);
  const timeoutMs = mustSucceed ? 30_000 : pick(random, [500, 3_000, 30_000, 30_000]);
  loop.defer(() => {
    for (let count = pick(random, [1, 3, 6]); count > 0; count--)
      record(run, { kind, mustSucceed }, async (id) => {
        const options = { timeoutMs, ...(random.unit() < 0.2 && { idempotencyKey: id }) };
        if (kind === 'command') return await client.service<typeof tally>('tally').add(id, options);
        const condition = kind === 'create' && { ifIndex: 0 };
        return (await client.put(id, 'value', { ...options, ...condition })).index;
      });
  });
}

function record(
  { writes }: Run,
  fields: Pick<Write, 'kind' | 'mustSucceed'>,
  call: (id: string) => Promise<number | string>,
): void {
  const write: Write = { id: `write-${writes.length}`, ...fields };
  writes.push(write);
  void Promise.allSettled([call(write.id)]).then(([outcome]) => {
    write.outcome = outcome;
  });
}

function injectFault({ cluster, random }: Run, site: Site): void {
  const { network, time, hosts } = cluster;
  const { loop, node } = pick(random, hosts);
  const isPaused = (each: BusyLoop): boolean => each.monotonicMs() > time.monotonicMs();
  if (isPaused(loop) || isPaused(site.loop)) return;
  const { partitionId } = random.below(2) === 0 ? node.route('key') : node.route('key', tally);
  const attempt = (work: () => Promise<unknown>): void => void Promise.allSettled([loop.run(work)]);
  const durationMs = random.below(2.5 * sessionMs);
  function cutOff(): void {
    network.setNode(node.nodeId, 'cut');
    time.setTimer(durationMs, () => network.setNode(node.nodeId, 'up'));
  }
  pick(random, [
    cutOff,
    () => {
      // The network would hand frames to the node although its loop stands still.
      cutOff();
      loop.spend(durationMs);
    },
    () => site.loop.spend(durationMs),
    () => {
      site.clockErrorMs += pick(random, [durationMs, -durationMs, hourMs]);
    },
    () => attempt(() => node.transferLeadership(partitionId, node.nodeId)),
    () => attempt(() => node.splitPartition(partitionId)),
  ])();
}

/** Node c returns after an absence, forwards writes, and stops at a snapshot that is too large. */
async function stopReplica(run: Run): Promise<void> {
  const { hosts, network, time, drive, shortOfMemory } = run.cluster;
  const [a, , c] = hosts as [Host, Host, Host];
  const write = ({ loop, node }: Host): void =>
    loop.defer(() => {
      for (let count = 0; count < 8; count++)
        record(run, { kind: 'command', mustSucceed: false }, (id) => node.service(tally).add(id));
    });
  const { partitionId } = a.node.route('key', tally);
  await drive(a.loop.run(() => a.node.transferLeadership(partitionId, 'a')));
  network.setNode('c', 'cut');
  await time.run(sessionMs);
  write(a);
  await time.run(1_000);
  await drive(a.loop.run(() => a.node.checkpoint(partitionId)));
  await time.run(2 * sessionMs);
  shortOfMemory.add('c');
  network.setNode('c', 'up');
  write(c);
  writeBurst(run, openSite(run, 0, nodeUrls.slice(2)), false);
  await time.run(2 * sessionMs);
}

/** @returns the rule that the write has broken */
async function check(run: Run, client: Client, write: Write): Promise<string | undefined> {
  const { id, kind, outcome } = write;
  if (outcome === undefined) return 'no answer';
  const stored = kind === 'command' ? undefined : await client.get(id);
  const count =
    kind === 'command' ? await client.service<typeof tally>('tally').count(id) : Number(!!stored);
  if (count > 1) return 'applied twice';
  if (outcome.status === 'fulfilled') {
    if (count === 0) return 'acknowledged but lost';
    if (kind === 'command') return outcome.value === id ? undefined : 'wrong result';
    return outcome.value === must(stored, 'it was counted').index ? undefined : 'applied twice';
  }
  const error: unknown = outcome.reason;
  if (!isKommanderError(error)) throw error;
  if (error.code === 'CONDITION_FAILED') return 'applied twice';
  if (write.mustSucceed) return 'refused without a fault';
  // A call that was only ever refused cannot learn of a copy that a proxy has made.
  const isDenied = !error.mayHaveCommitted && !run.copiedIds.has(id);
  return isDenied && count > 0 ? 'denied but applied' : undefined;
}
