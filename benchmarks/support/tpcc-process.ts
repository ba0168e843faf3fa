// One process of the benchmark `tpcc`: a node, plain SQLite, or the caller of PostgreSQL.

import { must } from '../../src/base/assert.ts';
import { type Acknowledged, checkConditions } from '../tpcc/conditions.ts';
import { type Request, requestsFor } from '../tpcc/inputs.ts';
import { plainStore, postgresStore, type Store, serviceStore } from '../tpcc/stores.ts';
import { firstRows } from '../tpcc/tables.ts';
import { answerAsSide, type Opening } from './side-process.ts';

const seed = 20_240_229;

answerAsSide(async (opening) => {
  const warehouseCount = must(opening.warehouseCount, 'the benchmark names its size');
  const store = await storeOf(opening);
  const acknowledged: Acknowledged = { newOrder: 0, payment: 0 };
  const nextRequest = requestsFor(warehouseCount, seed);
  const terminalOf =
    (run: (request: Request, terminal: number) => Promise<unknown>) => async (terminal: number) => {
      const request = nextRequest();
      const [name] = request;
      const isCommitted = (await run(request, terminal)) !== undefined;
      if (isCommitted && (name === 'newOrder' || name === 'payment')) acknowledged[name] += 1;
    };
  return {
    ...(store.node && { node: store.node, machine: 'tpcc' }),
    prepare: () => store.fill(firstRows(warehouseCount)),
    calls: {
      mix: terminalOf(store.run),
      ...(store.call && { procedures: terminalOf(store.call) }),
      check: () => checkConditions(store.countOf, acknowledged),
    },
  };
});

async function storeOf({ side, library, node, urls = [] }: Opening): Promise<Store> {
  if (node !== undefined) return await serviceStore(library, node);
  return side === 'sqlite' ? plainStore(`${urls[0]}`) : postgresStore(library, urls[0]);
}
