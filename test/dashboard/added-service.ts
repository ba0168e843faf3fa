// The module that the nodes of `members.test.ts` serve.

import { command, defineMachine } from '../../src/index.ts';

export const notes = defineMachine({
  name: 'notes',
  initial: () => new Map<string, string>(),
  keyed: true,
  commands: {
    write: command({ key: (id: string) => id }, (state, id) => state.set(id, 'written').get(id)),
  },
});
