// The agreement on a bootstrap record, with competing proposers whose messages come in any order.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../base/assert.ts';
import { type Random, seededRandom } from '../base/random.ts';
import {
  type AcceptorState,
  afterAccept,
  afterPrepare,
  boundRecord,
  encodeAcceptor,
  foundingQuorum,
} from './acceptor.ts';
import { genesisState, type SystemState } from './system-state.ts';

const quorum = foundingQuorum({ expectedCount: 3, knownCount: 3 });

/** Yields after every message, of which some are lost. @returns the record, if it was chosen */
function* proposer(
  random: Random,
  acceptors: AcceptorState[],
): Generator<void, SystemState | undefined> {
  function* round(
    change: (acceptor: AcceptorState) => AcceptorState | undefined,
  ): Generator<void, AcceptorState[]> {
    const granted: AcceptorState[] = [];
    for (const [at, acceptor] of acceptors.entries()) {
      const next = random.below(4) === 0 ? undefined : change(acceptor);
      if (next !== undefined) granted.push(next);
      acceptors[at] = next ?? acceptor;
      yield;
    }
    return granted;
  }
  const ballot = 1 + random.below(6);
  const promises = yield* round((acceptor) => afterPrepare(acceptor, ballot));
  if (promises.length < quorum) return undefined;
  const record = boundRecord(promises) ?? genesisState(new Map([['a', 'a:1']]), 1);
  const accepts = yield* round((acceptor) => afterAccept(acceptor, { ballot, record }));
  return accepts.length < quorum ? undefined : record;
}

test('five nodes that expect three never choose two records', () => {
  let contestedCount = 0;
  for (let seed = 0; seed < 2_000; seed++) {
    const random = seededRandom(seed);
    const acceptors = Array<AcceptorState>(5).fill({
      nonce: 'f',
      promised: 0,
      accepted: undefined,
    });
    const proposers = Array.from({ length: 6 }, () => proposer(random, acceptors));
    const chosen: SystemState[] = [];
    while (proposers.length > 0) {
      const at = random.below(Math.min(2, proposers.length));
      const step = must(proposers[at], 'it is in the list').next();
      if (step.done !== true) continue;
      proposers.splice(at, 1);
      if (step.value !== undefined) chosen.push(step.value);
    }
    assert.ok(new Set(chosen).size <= 1, `seed ${seed}`);
    if (chosen.length > 1) contestedCount += 1;
  }
  assert.ok(contestedCount > 100);
});

test('an acceptor state has these bytes', () => {
  const accepted = { ballot: 2, record: genesisState(new Map([['a', undefined]]), 1) };
  const bytes = encodeAcceptor({ nonce: 'f', promised: 3, accepted });
  assert.equal(Buffer.from(bytes).toString('hex'), '01016603020101016101000001018080808010');
});
