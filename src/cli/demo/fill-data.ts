// `demo --fill-mib`: data that is written before the load and never changed, so that snapshots,
// splits and merges have a size.

import { randomBytes } from 'node:crypto';
import type { Client } from '../../client/with-recipes.ts';
import { acknowledgeWrite, beginWrite, emptyLedger, type KeyLedger } from './ledger.ts';
import { valueText } from './load.ts';

/** With its key and overhead, a value is about 1 KiB. */
const paddingBytes = 970;
const writerCount = 256;

/** Writes 1,024 keys per MiB. @returns their histories, for the final check */
export async function fill(
  client: Client,
  mib: number,
  signal: AbortSignal,
): Promise<readonly KeyLedger[]> {
  const ledgers: KeyLedger[] = [];
  async function run(): Promise<void> {
    while (ledgers.length < 1_024 * mib && !signal.aborted) {
      const ledger = emptyLedger(`fill-${ledgers.length}`);
      ledgers.push(ledger);
      const sequence = beginWrite(ledger);
      const body = `${valueText(ledger.key, sequence)} ${randomBytes(paddingBytes / 2).toString('hex')}`;
      const { index } = await client.put(ledger.key, body);
      acknowledgeWrite(ledger, { sequence, index });
    }
  }
  await Promise.all(Array.from({ length: writerCount }, run));
  return ledgers;
}
