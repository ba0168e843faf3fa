// Lets concurrent plain writes share one proposal, with one entry per caller
// (`proposals/shared-proposals.ts`). The rest of the node sees a single caller who waits for a
// batch; this class then settles each caller's promise.

import { must } from '../../../base/assert.ts';
import type { CommitResult, Probe, WaitLimits } from '../../shared/index.ts';
import { Wait } from '../../shared/index.ts';

type Resolve = (outcome: CommitResult | Promise<never>) => void;

/** A caller may wait this much longer than it has asked for. */
const lateMsMax = 1;

export class Callers {
  readonly kind = 'local';
  readonly wait: Wait<CommitResult>;
  /** The commits of the first callers, whose entries are applied. */
  readonly commits: CommitResult[] = [];
  readonly #firstDeadlineMs: number;
  readonly #resolves: Resolve[] = [];
  readonly #probes: (Probe | undefined)[] = [];
  readonly #addResolver = (resolve: Resolve): void => void this.#resolves.push(resolve);

  constructor(limits: WaitLimits) {
    this.#firstDeadlineMs = limits.deadlineMs;
    this.wait = new Wait(
      () => this.#answer(undefined),
      (error) => this.#answer(error),
      limits,
    );
  }

  /** Whether a further caller with these limits can share the wait of these callers. */
  waitsLike({ deadlineMs, mayMove = false }: WaitLimits): boolean {
    const laterMs = deadlineMs - this.#firstDeadlineMs;
    return mayMove === this.wait.mayMove && laterMs >= 0 && laterMs <= lateMsMax;
  }

  add(deadlineMs: number, probe: Probe | undefined): Promise<CommitResult> {
    if (deadlineMs > this.wait.deadlineMs) this.wait.deadlineMs = deadlineMs;
    this.#probes.push(probe);
    return new Promise(this.#addResolver);
  }

  /** A caller whose entry is applied succeeds, whatever has become of the later entries. */
  #answer(error: Error | undefined): void {
    for (let at = 0; at < this.#resolves.length; at++) {
      const commit = this.commits[at];
      if (commit === undefined) this.#probes[at]?.fail(error);
      else this.#probes[at]?.succeed(commit);
      this.#resolves[at]?.(
        commit ?? Promise.reject(must(error, 'a write without a commit has failed')),
      );
    }
    // V8 may allocate these lists in its old generation, where they would keep all promises alive.
    this.#resolves.length = this.#probes.length = this.commits.length = 0;
  }
}
