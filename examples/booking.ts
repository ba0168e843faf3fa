// A booking service in two versions. Seats are held until they are paid or the hold ends, and every
// node prints the bookings. Start it three times, with a, b and c; then restart each with version 2.
//
//   node examples/booking.ts a 1
//   curl 127.0.0.1:7131/book -d '{ "show": "hamlet", "id": "b1", "seats": 2 }'

import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { command, defineMachine, isKommanderError, openNode, query } from 'kommander';
import * as v from 'valibot';

const Ticket = v.object({ show: v.string(), id: v.string() });
const Booking = v.object({
  ...Ticket.entries,
  seats: v.pipe(v.number(), v.integer(), v.minValue(1)),
  holdMs: v.optional(v.pipe(v.number(), v.maxValue(900_000)), 900_000),
});
const key = ({ show }: { show: string }) => show;

/** The bookings of one show, by id. */
type Show = Map<string, { seats: number; isPaid: boolean }>;
const freeIn = (show?: Show) => [...(show?.values() ?? [])].reduce((n, b) => n - b.seats, 100);

const first = defineMachine({
  initial: () => ({ shows: new Map<string, Show>() }),
  keyed: true,
  events: { booked: Booking },
  commands: {
    book: command({ input: Booking, key }, ({ shows }, booking, context) => {
      const show: Show = shows.get(booking.show) ?? new Map();
      if (show.has(booking.id)) return context.refuse('ID_TAKEN');
      if (freeIn(show) < booking.seats) return context.refuse('SOLD_OUT', { free: freeIn(show) });
      shows.set(booking.show, show.set(booking.id, { seats: booking.seats, isPaid: false }));
      context.emit('booked', booking);
      context.setTimer(booking.id, { afterMs: booking.holdMs }, 'expire', booking);
      return { free: freeIn(show) };
    }),
    pay: command({ input: Ticket, key }, ({ shows }, { show, id }, context) => {
      const booking = shows.get(show)?.get(id);
      if (booking === undefined) return context.refuse('NO_BOOKING');
      context.cancelTimer(id);
      return Object.assign(booking, { isPaid: true });
    }),
    expire: command({ input: Ticket, key }, ({ shows }, { show, id }) =>
      shows.get(show)?.delete(id),
    ),
  },
  queries: {
    free: query({ input: v.string(), key: String }, (s, show) => freeIn(s.shows.get(show))),
  },
});

const second = defineMachine({
  ...first.definition,
  version: 2,
  previous: first,
  initial: () => ({ shows: new Map<string, Show>(), refunded: new Map<string, number>() }),
  migrate: (state) => ({ ...state, refunded: new Map() }),
  commands: {
    ...first.commands,
    refund: command({ input: Ticket, key }, ({ shows, refunded }, { show, id }, context) => {
      const booking = shows.get(show)?.get(id);
      if (!booking?.isPaid) return context.refuse('NOT_PAID');
      shows.get(show)?.delete(id);
      return { refunded: refunded.set(show, (refunded.get(show) ?? 0) + booking.seats).get(show) };
    }),
  },
});

const [nodeId = 'a', version = '2'] = process.argv.slice(2);
const shows = version === '1' ? first : second;
const members = { a: '127.0.0.1:8131', b: '127.0.0.1:8132', c: '127.0.0.1:8133' };
const urls = { a: 'http://127.0.0.1:7131', b: 'http://127.0.0.1:7132', c: 'http://127.0.0.1:7133' };
const node = await openNode({
  data: `.kommander/booking/${nodeId}`,
  nodeId,
  members,
  machines: { shows },
});

const { expire: _forTimersOnly, ...service } = node.service(shows);
const operator = { status: () => node.status(), split: () => node.splitPartition(shows) };
const routes = new Map(Object.entries({ ...service, ...operator }));

createServer(async (request, response) => {
  try {
    const route = routes.get(request.url?.slice(1) ?? '');
    if (route === undefined) response.writeHead(404).end();
    else response.end(JSON.stringify(await route((await json(request)) as never)));
  } catch (error) {
    const code = isKommanderError(error) ? error.code : 'INVALID_ARGUMENT';
    const status = code === 'COMMAND_REFUSED' ? 409 : code === 'INVALID_ARGUMENT' ? 400 : 503;
    response.writeHead(status).end(JSON.stringify({ code, message: String(error) }));
  }
}).listen(Number(new URL(urls[nodeId as 'a']).port), '127.0.0.1');
process.once('SIGTERM', () => void node.close().then(() => process.exit()));
