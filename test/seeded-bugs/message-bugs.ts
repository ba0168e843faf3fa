// The seeded bugs in messages between keys, which the model of a bank finds.

import type { SeededBug } from './bug.ts';

const run = { profile: 'ranges', model: 'bank', seed: 1 } as const;

export const messageBugs: readonly SeededBug[] = [
  {
    ...run,
    id: 'message-runs-again',
    says: 'A receiver runs a message that it has had.',
    places: [{ function: 'isReceived', beside: 'raised', change: { returns: 'false' } }],
  },
  {
    ...run,
    id: 'split-forgets-receipts',
    says: 'The parts of a split do not know which messages they have received.',
    places: [{ function: 'splitMessageMarks', change: { property: 'receipts', is: '[]' } }],
  },
  {
    ...run,
    id: 'refusal-is-not-answered',
    says: 'The sender of a message never learns of its refusal.',
    places: [{ function: 'receive', beside: 'unsentAnswers', change: { without: 'answer' } }],
  },
  {
    ...run,
    id: 'wait-ends-before-messages',
    says: 'A caller that waits for its messages is answered before they have run.',
    places: [{ function: 'settleWaits', change: { replace: '>', by: '!==' } }],
  },
];
