// The service of the HTTP benchmark, as `kommander serve` runs it: it does what a put and a get of
// the key-value store do, with a schema and a hook.

import { command, defineMachine, query } from 'kommander';
import { z } from 'zod';

export const store = defineMachine({
  initial: () => new Map<string, string>(),
  keyed: true,
  commands: {
    put: command(
      {
        input: z.object({ key: z.string(), value: z.string() }),
        key: ({ key }) => key,
        public: true,
      },
      (values, { key, value }, { entry }) => {
        values.set(key, value);
        return entry.index;
      },
    ),
  },
  queries: {
    get: query({ input: z.string(), key: (key) => key, public: true }, (values, key) => ({
      value: values.get(key),
    })),
  },
  authorize: ({ key }) => key?.startsWith('bench/') === true,
});
