// The five transactions of TPC-C. Each is a generator of statements, so that the same code runs on
// a synchronous database and on PostgreSQL's driver. The busiest rows are written last, which
// spares PostgreSQL waits for their locks. Unlike in the specification, Delivery is not deferred.

import { must } from '../../src/base/assert.ts';
import { sum } from '../support/statistics.ts';
import type { Customer, Inputs, TransactionName } from './inputs.ts';
import { districtCount, upTo } from './tables.ts';

export type Value = string | number;

export interface Statement {
  readonly method: 'run' | 'get' | 'all';
  readonly sql: string;
  readonly values: readonly Value[];
}

export type Steps<Result> = Generator<Statement, Result, unknown>;
export type Database = Record<Statement['method'], (sql: string, ...values: Value[]) => unknown>;

export const readOnlyNames: readonly TransactionName[] = ['orderStatus', 'stockLevel'];
export const addressColumns = 'street1, street2, city, state, zip';
/** Stands where PostgreSQL needs `FOR UPDATE`. */
export const lockMarker = '/* lock */';

const transactions: {
  readonly [Name in TransactionName]: (input: Inputs[Name], nowMs: number) => Steps<unknown>;
} = { newOrder, payment, orderStatus, delivery, stockLevel };

export const transactionNames = Object.keys(transactions) as readonly TransactionName[];

/** The result is undefined if the transaction must be rolled back. */
export function stepsOf<Name extends TransactionName>(
  name: Name,
  input: Inputs[Name],
  nowMs: number,
): Steps<unknown> {
  return transactions[name](input, nowMs);
}

export function runOn(database: Database, steps: Steps<unknown>): unknown {
  let step = steps.next();
  while (step.done !== true) {
    const { method, sql, values } = step.value;
    step = steps.next(database[method](sql, ...values));
  }
  return step.value;
}

const stockUpdates = upTo(districtCount).map(
  (
    d,
  ) => `UPDATE stock SET quantity = quantity - ? + CASE WHEN quantity - ? >= 10 THEN 0 ELSE 91 END,
    ytd = ytd + ?, order_count = order_count + 1, remote_count = remote_count + ?
    WHERE w = ? AND i = ? RETURNING quantity, data, dist${d} AS info`,
);

function* newOrder(input: Inputs['newOrder'], nowMs: number): Steps<unknown> {
  const { w, d, c, items, supplies, quantities } = input;
  const buyer = yield* get<{ discount: number; tax: number }>(
    'SELECT discount, lname, credit, tax FROM customer JOIN warehouse USING (w) WHERE w = ? AND d = ? AND c = ?',
    [w, d, c],
  );
  const { o, tax } = yield* get<{ o: number; tax: number }>(
    'UPDATE district SET next_o = next_o + 1 WHERE w = ? AND d = ? RETURNING next_o - 1 AS o, tax',
    [w, d],
  );
  const order = [w, d, o, c, nowMs, items.length, Number(supplies.every((each) => each === w))];
  yield run('INSERT INTO orders VALUES (?, ?, ?, ?, ?, NULL, ?, ?)', order);
  yield run('INSERT INTO new_order VALUES (?, ?, ?)', [w, d, o]);
  const lines = [];
  for (const [at, i] of items.entries()) {
    const [quantity, supply] = [quantities[at] as number, supplies[at] as number];
    const item = yield* get<{ price: number; name: string; data: string } | undefined>(
      'SELECT price, name, data FROM item WHERE i = ?',
      [i],
    );
    if (item === undefined) return undefined;
    const stock = yield* get<{ quantity: number; data: string; info: string }>(
      stockUpdates[d - 1] as string,
      [quantity, quantity, quantity, Number(supply !== w), supply, i],
    );
    const amount = quantity * item.price;
    const line = [w, d, o, at + 1, i, supply, quantity, amount, stock.info];
    yield run('INSERT INTO order_line VALUES (?, ?, ?, ?, ?, ?, NULL, ?, ?, ?)', line);
    const isBrand = item.data.includes('ORIGINAL') && stock.data.includes('ORIGINAL');
    lines.push({ name: item.name, price: item.price, left: stock.quantity, isBrand, amount });
  }
  const factor = (1 - buyer.discount / 10_000) * (1 + (tax + buyer.tax) / 10_000);
  return { o, buyer, lines, total: Math.round(factor * sum(lines.map(({ amount }) => amount))) };
}

const payerUpdate = `UPDATE customer SET balance = balance - ?, ytd = ytd + ?, payments = payments + 1
  WHERE w = ? AND d = ? AND c = ? RETURNING fname, middle, lname, ${addressColumns}, phone, since,
  credit, credit_lim, discount, balance`;
const noteUpdate = `UPDATE customer SET data = substr(? || data, 1, 500)
  WHERE w = ? AND d = ? AND c = ? RETURNING substr(data, 1, 200) AS data`;
const districtUpdate = `UPDATE district SET ytd = ytd + ? WHERE w = ? AND d = ? RETURNING name, ${addressColumns}`;
const warehouseUpdate = `UPDATE warehouse SET ytd = ytd + ? WHERE w = ? RETURNING name, ${addressColumns}`;

function* payment(input: Inputs['payment'], nowMs: number): Steps<unknown> {
  const { w, d, cw, cd, amount } = input;
  const c = yield* customerId([cw, cd], input);
  const payer = yield* get<{ credit: string }>(payerUpdate, [amount, amount, cw, cd, c]);
  const note =
    payer.credit === 'BC'
      ? yield* get(noteUpdate, [[c, cd, cw, d, w, amount].join(' '), cw, cd, c])
      : null;
  const district = yield* get<{ name: string }>(districtUpdate, [amount, w, d]);
  const warehouse = yield* get<{ name: string }>(warehouseUpdate, [amount, w]);
  const record = [cw, cd, c, w, d, nowMs, amount, `${warehouse.name}    ${district.name}`];
  yield run('INSERT INTO history VALUES (?, ?, ?, ?, ?, ?, ?, ?)', record);
  return { payer, note, district, warehouse };
}

function* orderStatus(input: Inputs['orderStatus']): Steps<unknown> {
  const { w, d } = input;
  const c = yield* customerId([w, d], input);
  const buyer = yield* get(
    'SELECT balance, fname, middle, lname FROM customer WHERE w = ? AND d = ? AND c = ?',
    [w, d, c],
  );
  // Without `+ 0`, a planner may walk backwards through all orders of the district.
  const order = yield* get<{ o: number }>(
    `SELECT o, entered, carrier FROM orders WHERE w = ? AND d = ?
      AND o = (SELECT max(o + 0) FROM orders WHERE w = ? AND d = ? AND c = ?)`,
    [w, d, w, d, c],
  );
  const lines = yield* all(
    'SELECT i, supply_w, quantity, amount, delivered FROM order_line WHERE w = ? AND d = ? AND o = ?',
    [w, d, order.o],
  );
  return { buyer, order, lines };
}

const oldestOrder = `SELECT o FROM new_order WHERE w = ? AND d = ? ORDER BY o LIMIT 1 ${lockMarker}`;

function* delivery({ w, carrier }: Inputs['delivery'], nowMs: number): Steps<unknown> {
  const delivered: number[] = [];
  for (let d = 1; d <= districtCount; d++) {
    const o = (yield* get<{ o: number } | undefined>(oldestOrder, [w, d]))?.o;
    if (o === undefined) continue;
    yield run('DELETE FROM new_order WHERE w = ? AND d = ? AND o = ?', [w, d, o]);
    const { c } = yield* get<{ c: number }>(
      'UPDATE orders SET carrier = ? WHERE w = ? AND d = ? AND o = ? RETURNING c',
      [carrier, w, d, o],
    );
    const lines = yield* all<{ amount: number }>(
      'UPDATE order_line SET delivered = ? WHERE w = ? AND d = ? AND o = ? RETURNING amount',
      [nowMs, w, d, o],
    );
    yield run(
      'UPDATE customer SET balance = balance + ?, deliveries = deliveries + 1 WHERE w = ? AND d = ? AND c = ?',
      [sum(lines.map(({ amount }) => amount)), w, d, c],
    );
    delivered.push(o);
  }
  return delivered;
}

function* stockLevel({ w, d, threshold }: Inputs['stockLevel']): Steps<unknown> {
  const { o } = yield* get<{ o: number }>(
    'SELECT next_o AS o FROM district WHERE w = ? AND d = ?',
    [w, d],
  );
  return yield* get(
    `SELECT count(DISTINCT i) AS low FROM order_line l WHERE w = ? AND d = ? AND o >= ? AND o < ?
      AND (SELECT quantity FROM stock s WHERE s.w = l.w AND s.i = l.i) < ?`,
    [w, d, o - 20, o, threshold],
  );
}

/** Of the customers with a name, the one in the middle counts. */
function* customerId(district: readonly number[], { c, name }: Customer): Steps<number> {
  if (c !== null) return c;
  const found = yield* all<{ c: number }>(
    'SELECT c FROM customer WHERE w = ? AND d = ? AND lname = ? ORDER BY fname, c',
    [...district, name ?? ''],
  );
  return must(found[(found.length - 1) >> 1], 'every name has a customer').c;
}

function run(sql: string, values: readonly Value[]): Statement {
  return { method: 'run', sql, values };
}

function* get<Row>(sql: string, values: readonly Value[]): Steps<Row> {
  return (yield { method: 'get', sql, values }) as Row;
}

function* all<Row>(sql: string, values: readonly Value[]): Steps<Row[]> {
  return (yield { method: 'all', sql, values }) as Row[];
}
