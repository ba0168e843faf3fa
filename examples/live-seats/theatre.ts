// The whole backend of the page: `kommander serve` runs this file.

import { command, defineMachine, query } from 'kommander';
import * as v from 'valibot';

const Show = v.picklist(['hamlet', 'lear']);
const Choice = v.object({
  show: Show,
  seat: v.pipe(v.string(), v.regex(/^[A-E][1-8]$/)),
  guest: v.pipe(v.string(), v.minLength(1), v.maxLength(40)),
});
const choosing = {
  input: Choice,
  key: ({ show }: { readonly show: string }) => show,
  public: true,
} as const;

export const theatre = defineMachine({
  // For each show, the guest of each seat that is taken.
  initial: () => new Map<string, Map<string, string>>(),
  keyed: true,
  commands: {
    book: command(choosing, (shows, { show, seat, guest }, context) => {
      const seats = shows.get(show) ?? new Map<string, string>();
      if (seats.has(seat)) return context.refuse('TAKEN');
      shows.set(show, seats.set(seat, guest));
      return seat;
    }),
    cancel: command(choosing, (shows, { show, seat, guest }, context) => {
      const seats = shows.get(show);
      return seats?.get(seat) === guest ? seats.delete(seat) : context.refuse('NOT_YOURS');
    }),
  },
  queries: {
    taken: query(
      { input: Show, key: (show) => show, public: true },
      (shows, show) => shows.get(show) ?? new Map<string, string>(),
    ),
  },
});
