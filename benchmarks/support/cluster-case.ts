// One case on a fresh cluster of this library, for benchmarks that compare no candidates.

import { rmSync } from 'node:fs';
import type { Case } from './candidate.ts';
import { type LibraryOptions, libraryCandidate } from './library-candidate.ts';
import { measureRound, type Round, type Timing } from './round.ts';

export interface Measuring extends LibraryOptions, Timing {
  /** Directory of the stores; removed at the end. */
  readonly directory: string;
}

/** @throws Error when an acknowledged write is missing on a node, or a process fails */
export async function measureCase(asked: Case, measuring: Measuring): Promise<Round> {
  const { directory } = measuring;
  try {
    await using cluster = await libraryCandidate('kommander', measuring).start(asked, directory);
    return await measureRound(cluster, asked, measuring);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}
