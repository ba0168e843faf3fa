// `demo --fill-mib`: data that is written before the load and never changed, so that snapshots,
// splits and merges have a size.

import { randomBytes } from 'node:crypto';
import { KommanderError } from '../../base/errors.ts';
import type { Cluster } from './cluster.ts';
import { HttpConnection } from './http-connection.ts';
import { acknowledgeWrite, beginWrite, emptyLedger, type KeyLedger } from './ledger.ts';
import { valueText } from './load.ts';

/** With its key and overhead, a value is about 1 KiB. */
const paddingBytes = 970;
const writersPerNode = 16;
const requestMsMax = 30_000;

/** Writes 1,024 keys per MiB. @returns their histories, for the final check */
export async function fill(
  cluster: Cluster,
  mib: number,
  signal: AbortSignal,
): Promise<readonly KeyLedger[]> {
  const ledgers: KeyLedger[] = [];
  async function run(connection: HttpConnection): Promise<void> {
    while (ledgers.length < 1_024 * mib && !signal.aborted) {
      const ledger = emptyLedger(`fill-${ledgers.length}`);
      ledgers.push(ledger);
      const sequence = beginWrite(ledger);
      const body = `${valueText(ledger.key, sequence)} ${randomBytes(paddingBytes / 2).toString('hex')}`;
      const reply = await connection.request({ method: 'PUT', path: `/v1/kv/${ledger.key}`, body });
      if (reply.status !== 200)
        throw new KommanderError(`the store could not be filled: ${reply.body}`, {
          code: 'OUTCOME_UNKNOWN',
        });
      const { index } = JSON.parse(reply.body) as { index: number };
      acknowledgeWrite(ledger, { sequence, index });
    }
  }
  const connections = cluster
    .serving()
    .flatMap(({ httpPort }) =>
      Array.from({ length: writersPerNode }, () => new HttpConnection(httpPort, requestMsMax)),
    );
  await Promise.all(connections.map((each) => run(each).finally(() => each.close())));
  return ledgers;
}
