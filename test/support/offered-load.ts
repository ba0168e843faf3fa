// Offers a load to a `LoadedCluster` without waiting for its answers, and checks the outcomes.

import assert from 'node:assert/strict';
import { must } from '../../src/base/assert.ts';
import type { KommanderError } from '../../src/base/errors.ts';
import type { BusyLoop } from './busy-loops.ts';
import type { LoadedCluster } from './loaded-cluster.ts';

interface Outcome {
  readonly fromMs: number;
  readonly toMs: number;
  readonly error: KommanderError | undefined;
}

const stepMs = 100;

export class OfferedLoad {
  readonly #cluster: LoadedCluster;
  readonly #writes: Promise<Outcome>[] = [];
  readonly #reads: Promise<Outcome>[] = [];

  constructor(cluster: LoadedCluster) {
    this.#cluster = cluster;
  }

  /** Makes so many writes at once, divided among the sites. */
  burst(count: number): void {
    const { sites, time } = this.#cluster;
    const fromMs = time.monotonicMs();
    for (const [at, { loop, write }] of sites.entries())
      loop.defer(() => {
        for (let made = at; made < count; made += sites.length)
          this.#writes.push(outcomeOf(loop, fromMs, write(this.#writes.length)));
      });
  }

  /** Writes at a multiple of the capacity, and reads twice a second. */
  async keep({
    times,
    seconds,
  }: {
    readonly times: number;
    readonly seconds: number;
  }): Promise<void> {
    const { load, sites, time } = this.#cluster;
    const { loop, read } = must(sites[0], 'there are callers');
    for (let ms = 0; ms < 1_000 * seconds; ms += stepMs) {
      this.burst((times * stepMs) / load.costMs);
      if (ms % 500 === 0) this.#reads.push(outcomeOf(loop, time.monotonicMs(), loop.run(read)));
      await time.run(stepMs);
    }
  }

  /**
   * Waits for all calls, and checks that each write has had the effect that its caller was told.
   */
  async end(): Promise<{ readonly writes: Outcome[]; readonly reads: Outcome[] }> {
    const { time, drive, applied, load } = this.#cluster;
    await time.run(1_000);
    const writes = await drive(Promise.all(this.#writes));
    const reads = await drive(Promise.all(this.#reads));
    await time.run(1_000);
    const serials = new Set(applied);
    assert.equal(serials.size, applied.length, 'no write is applied twice');
    for (const [serial, { error }] of load.kind === 'map' ? [] : writes.entries())
      if (!error?.mayHaveCommitted) assert.equal(serials.has(serial), error === undefined);
    return { writes, reads };
  }
}

/** A spike must get the capacity, known outcomes and quick reads, and leave nothing behind. */
export async function checkSpike(
  cluster: LoadedCluster,
  spike: { readonly times: number; readonly seconds: number },
): Promise<void> {
  const { time, load, sites } = cluster;
  const { loop, lock } = must(sites[0], 'there are callers');
  const lease = await cluster.drive(loop.run(lock));
  const offered = new OfferedLoad(cluster);
  await offered.keep({ times: 0.5, seconds: 1 });
  const beginMs = time.monotonicMs();
  await offered.keep(spike);
  const endMs = time.monotonicMs();
  await offered.keep({ times: 0.5, seconds: 4 });
  const { writes, reads } = await offered.end();

  const successes = writes.filter(({ error, toMs }) => !error && toMs > beginMs && toMs <= endMs);
  const goodput = (successes.length * load.costMs) / (endMs - beginMs);
  // The time of a state machine is measured directly, but that of disks and links is estimated.
  const isEstimated = load.kind === 'disk' || load.roundTripMs !== undefined;
  const [goodputMin, unknownShareMax] = isEstimated ? [0.8, 0.05] : [0.9, 0.01];
  assert.ok(goodput >= goodputMin, `the callers got ${goodput} of the capacity`);
  const errors = writes.flatMap(({ error }) => error ?? []);
  const unknownCount = errors.filter((error) => error.mayHaveCommitted).length;
  assert.ok(
    unknownCount <= unknownShareMax * writes.length,
    `${unknownCount} outcomes are unknown`,
  );
  for (const { code, message } of new Set(errors.filter((error) => !error.mayHaveCommitted)))
    assert.match(`${code}: ${message}`, /^QUEUE_FULL: .*overloaded/);
  assert.equal(lease.signal.aborted, false, 'the lock is held');
  // A client sends large groups, and retries what a node refuses. Distance widens the window.
  const slowMs = load.at === 'client' || load.roundTripMs ? 2_000 : 1_000;
  const isBad = ({ error, fromMs, toMs }: Outcome): boolean => !!error || toMs - fromMs > slowMs;
  assert.equal(reads.find(isBad), undefined);
  if (load.at !== 'client')
    assert.equal(writes.filter(({ fromMs }) => fromMs >= endMs + 2_000).find(isBad), undefined);
}

function outcomeOf(loop: BusyLoop, fromMs: number, call: Promise<unknown>): Promise<Outcome> {
  const end = (error?: KommanderError): Outcome => ({ fromMs, toMs: loop.monotonicMs(), error });
  return call.then(() => end(), end);
}
