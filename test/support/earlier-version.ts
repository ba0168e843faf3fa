// A node of an earlier version, as its peers see it: it does not know one of the library's own
// types.

import { must } from '../../src/base/assert.ts';
import { utf8Bytes, utf8Text } from '../../src/base/bytes.ts';
import { ownGeneration } from '../../src/base/release.ts';
import { decodeAnswer, encodeAnswer } from '../../src/node/control/gossip/direct-requests.ts';
import type { GenesisItem, Transport } from '../../src/ports/transport.ts';

/** Renames what arrives of `type` to a type of the library that no node has ever heard of. */
export function withoutType(transport: Transport, type: string): Transport {
  const renamed = (payload: Uint8Array): Uint8Array => {
    const copy = payload.slice();
    if (utf8Text(copy.subarray(1, 1 + (copy[0] ?? 0))) === type) copy.set(utf8Bytes('_n'), 1);
    return copy;
  };
  return {
    ...transport,
    open: (context) =>
      transport.open({
        ...context,
        get identity() {
          return context.identity;
        },
        receive: (from, lane, { timestamp, items }) => {
          const seen = items.map((item) =>
            item.kind === 'propose' ? { ...item, payloads: item.payloads.map(renamed) } : item,
          );
          context.receive(from, lane, { timestamp, items: seen });
        },
      }),
  };
}

/** Sends what releases send that have no versions of the roster. */
export function withoutRoster(transport: Transport): Transport {
  return {
    ...transport,
    open: (context) => transport.open({ ...context, answer: undefined as never }),
    send(peer, lane, { timestamp, items }, sent) {
      const earlier = items.map((item) =>
        item.kind === 'genesis' ? { ...item, roster: undefined, starts: undefined } : item,
      );
      return transport.send(peer, lane, { timestamp, items: earlier }, sent);
    },
  };
}

/** Sends what releases send whose partition map cannot change. */
export function withoutMap(transport: Transport): Transport {
  return altered(transport, { mapVersion: undefined }, 2);
}

/**
 * Gossips as releases do that have no sessions. It answers as this release, like a node that is
 * downgraded after its admission.
 */
export function withoutLevel(transport: Transport): Transport {
  return altered(transport, { level: undefined, clusterLevel: undefined });
}

/** Sends what releases send that give no reports. */
export function withoutReports(transport: Transport): Transport {
  return altered(transport, { level: 1, clusterLevel: 1, hasLedger: undefined }, 4);
}

/** Sends what releases send that skip no entries. */
export function withoutSkips(transport: Transport): Transport {
  return altered(transport, { level: 3, clusterLevel: 3 }, 6);
}

/** Sends what releases send that do not take turns in trials. */
export function withoutTurns(transport: Transport): Transport {
  const send: Transport['send'] = (peer, lane, { timestamp, items }, sent) => {
    const known = items.filter(
      (item) => item.kind !== 'call' || item.topic !== 'versions.migrations',
    );
    return transport.send(peer, lane, { timestamp, items: known }, sent);
  };
  return altered({ ...transport, send }, { level: 4, clusterLevel: 4 }, 7);
}

/** Sends what releases send that queue only 1 MiB of a snapshot, and tell no priority. */
export function withoutWideWindows(transport: Transport): Transport {
  return altered(transport, { level: 8, clusterLevel: 8, electionPriority: undefined }, 11);
}

/** Sends what releases send that have no admission control. */
export function withoutAdmission(transport: Transport): Transport {
  return altered(transport, { level: 9, clusterLevel: 9 }, 12);
}

function altered(
  transport: Transport,
  genesis: Partial<GenesisItem>,
  generation = ownGeneration,
): Transport {
  return {
    ...transport,
    open: (context) =>
      transport.open({
        ...context,
        get identity() {
          return context.identity;
        },
        async answer(from, question) {
          const answer = decodeAnswer(
            must(await context.answer?.(from, question), 'a node answers'),
          );
          return encodeAnswer({ ...answer, about: { ...answer.about, generation } });
        },
      }),
    send(peer, lane, { timestamp, items }, sent) {
      const earlier = items.map((item) =>
        item.kind === 'genesis' ? { ...item, ...genesis } : item,
      );
      return transport.send(peer, lane, { timestamp, items: earlier }, sent);
    },
  };
}
