// A booking service in two versions. Seats are held until they are paid or the hold ends, and each
// booking gets a mail. To see an upgrade, start a, b and c alone with version 1, and then with 2.
//
//   npm run example -- booking            (one node, with its port and version: booking a 7131 1)
//   curl 127.0.0.1:7131/book -d '{ "show": "hamlet", "id": "b1", "seats": 2 }'

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { json } from 'node:stream/consumers';
import { command, defineMachine, isKommanderError, openNode, query } from 'kommander';
import * as v from 'valibot';

const Ticket = v.object({ show: v.string(), id: v.string() });
const Count = v.pipe(v.number(), v.safeInteger(), v.minValue(1));
const Booking = v.object({ ...Ticket.entries, seats: Count, holdMs: v.optional(Count, 900_000) });
const key = ({ show }: { show: string }) => show;

type Show = Map<string, { seats: number; isPaid: boolean }>; // by the id of the booking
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
    expire: command({ input: Ticket, key }, ({ shows }, t) => shows.get(t.show)?.delete(t.id)),
  },
  queries: {
    free: query({ input: v.string(), key: String }, ({ shows }, show) => freeIn(shows.get(show))),
  },
});

const second = defineMachine({
  version: 2,
  previous: first,
  initial: () => ({ shows: new Map<string, Show>(), refunded: new Map<string, number>() }),
  migrate: (state) => ({ ...state, refunded: new Map() }),
  keyed: true,
  events: first.events,
  queries: first.queries,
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

const [nodeId = 'a', port = '7131', version = '2'] = process.argv.slice(2);
const shows = version === '1' ? first : second;
const members = { a: '127.0.0.1:8131', b: '127.0.0.1:8132', c: '127.0.0.1:8133' };
const data = `.kommander/booking/${nodeId}`;
const node = await openNode({ data, nodeId, members, machines: { shows } });
for (const signal of ['SIGINT', 'SIGTERM'])
  process.once(signal, () => void node.close().then(() => process.exit()));

const { expire: _forTimersOnly, ...service } = node.service(shows);
const operator = { status: () => node.status(), split: () => node.splitPartition(shows) };
const routes = new Map(Object.entries({ ...service, ...operator }));
const statuses: Record<string, number> = { INVALID_ARGUMENT: 400, COMMAND_REFUSED: 409 };
async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
  try {
    const route = routes.get(request.url?.slice(1) ?? '');
    if (route === undefined) response.writeHead(404).end();
    else response.end(JSON.stringify(await route((await json(request)) as never)));
  } catch (error) {
    response.writeHead(isKommanderError(error) ? (statuses[error.code] ?? 503) : 400);
    response.end(JSON.stringify(isKommanderError(error) ? error : { message: 'send JSON' }));
  }
}
createServer((...both) => void answer(...both)).listen(Number(port), '127.0.0.1');

// The nodes share the events. One that a failed node has not finished goes to another.
const bookings = node.subscribe(shows, { consumer: 'mails', leaseMs: 3_000, timeoutMs: 2 ** 30 });
try {
  for await (const { event } of bookings) console.log(`mail for ${event.data.id}`);
} catch (error) {
  if (!isKommanderError(error, 'NODE_CLOSED')) throw error;
}
