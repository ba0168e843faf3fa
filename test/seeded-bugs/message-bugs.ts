// The seeded bugs in messages between keys, which the model of a bank finds.

import type { SeededBug } from './bug.ts';

export const messageBugs: readonly SeededBug[] = [
  {
    id: 'message-runs-again',
    says: 'A receiver runs a message that it has had.',
    profile: 'ranges',
    model: 'bank',
    seed: 1,
    places: [{ function: 'isReceived', beside: 'raised', change: { returns: 'false' } }],
  },
  {
    id: 'split-forgets-receipts',
    says: 'The parts of a split do not know which messages they have received.',
    profile: 'ranges',
    model: 'bank',
    seed: 1,
    places: [{ function: 'splitMessageMarks', change: { property: 'receipts', is: '[]' } }],
  },
  {
    id: 'merge-forgets-receipts',
    says: 'The target of a merge does not know which messages its source has received.',
    profile: 'ranges',
    model: 'bank',
    seed: 5,
    places: [
      {
        function: 'mergedMessageMarks',
        change: { property: 'receipts', is: 'rest.receipts', at: 2 },
      },
    ],
  },
  {
    id: 'refusal-is-not-answered',
    says: 'The sender of a message never learns of its refusal.',
    profile: 'ranges',
    model: 'bank',
    seed: 1,
    places: [{ function: 'receive', beside: 'unsentAnswers', change: { without: 'answer' } }],
  },
  {
    id: 'wait-ends-before-messages',
    says: 'A caller that waits for its messages is answered before they have run.',
    profile: 'ranges',
    model: 'bank',
    seed: 2,
    places: [{ function: 'settleWaits', change: { replace: '>', by: '!==' } }],
  },
  {
    id: 'recovery-omits-lost-sendings',
    says: 'The plan of a recovery lacks the messages whose senders are lost.',
    profile: 'calm',
    model: 'bank-recovery',
    seed: 3,
    places: [{ function: 'received', beside: 'forgotten', change: { returns: '[]' } }],
  },
];
