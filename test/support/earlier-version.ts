// A node of another release, as its peers see it.

import { must } from '../../src/base/assert.ts';
import { decodeAnswer, encodeAnswer } from '../../src/node/control/gossip/direct-requests.ts';
import type { Transport } from '../../src/ports/transport.ts';
import { gossiping } from '../../src/testing/simulation/processes/releases.ts';

/** Names this generation in the gossip, and in the answers to nodes that look for a cluster. */
export function asGeneration(generation: number, transport: Transport): Transport {
  return {
    ...gossiping(() => generation, transport),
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
  };
}
