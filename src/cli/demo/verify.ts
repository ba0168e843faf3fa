// The final check of a run: every key is read linearizably and compared with its ledger. The keys
// are spread over all nodes, so that no node can hide what it alone has acknowledged. A key that
// cannot be read through any node counts as lost.

import { type Client, createClient } from '../../client/with-recipes.ts';
import type { Cluster } from './cluster.ts';
import { judge, type KeyLedger } from './ledger.ts';
import { readLinearizably } from './load.ts';

const readersMax = 256;
const readMsMax = 10_000;

/**
 * Reads every key.
 *
 * @returns what is wrong, one sentence per key; empty when no acknowledged write is missing
 */
export async function verify(
  cluster: Cluster,
  ledgers: readonly KeyLedger[],
): Promise<readonly string[]> {
  const clients = cluster
    .runningMembers()
    .map(({ url }) => createClient({ urls: [url], timeoutMs: readMsMax }));
  const problems: string[] = [];
  const rest = ledgers.entries();

  async function run(): Promise<void> {
    for (const [at, ledger] of rest) {
      const first = at % clients.length;
      const problem = await problemOf(ledger, [
        ...clients.slice(first),
        ...clients.slice(0, first),
      ]);
      if (problem !== undefined) problems.push(problem);
    }
  }

  await Promise.all(Array.from({ length: readersMax }, run));
  return problems;
}

async function problemOf(
  ledger: KeyLedger,
  clients: readonly Client[],
): Promise<string | undefined> {
  for (const client of clients) {
    const read = await readLinearizably(client, ledger.key);
    if (read !== 'failed') return judge(ledger, read.found);
  }
  return ledger.lastAcknowledged && `${ledger.key}: could not be read`;
}
