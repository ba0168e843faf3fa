// The twelve consistency conditions of TPC-C (clause 3.3.2), and the check that the tables have
// exactly the orders and payments that were acknowledged.

import { customerCount, deliveredCount, districtCount } from './tables.ts';

/** The transactions that have committed since the tables were filled. */
export interface Acknowledged {
  newOrder: number;
  payment: number;
}

const ofDistrict = 'w = x.w AND d = x.d';
const ofOrder = `${ofDistrict} AND o = x.o`;

/** The rows that violate each condition. The eleventh is corrected for deliveries. */
const violations = {
  1: 'warehouse x WHERE ytd <> (SELECT sum(ytd) FROM district WHERE w = x.w)',
  2: `district x WHERE next_o - 1 <> (SELECT max(o) FROM orders WHERE ${ofDistrict})
    OR next_o - 1 <> (SELECT max(o) FROM new_order WHERE ${ofDistrict})`,
  3: '(SELECT 1 FROM new_order GROUP BY w, d HAVING max(o) - min(o) + 1 <> count(*)) x',
  4: `district x WHERE (SELECT sum(line_count) FROM orders WHERE ${ofDistrict})
    <> (SELECT count(*) FROM order_line WHERE ${ofDistrict})`,
  5: `orders x WHERE (carrier IS NULL) <> EXISTS (SELECT 1 FROM new_order WHERE ${ofOrder})`,
  '6 or 7': `orders x WHERE line_count <> (SELECT count(*) FROM order_line
    WHERE ${ofOrder} AND (delivered IS NULL) = (x.carrier IS NULL))`,
  8: `warehouse JOIN (SELECT w, sum(amount) total FROM history GROUP BY w) h USING (w)
    WHERE ytd <> total`,
  9: `district JOIN (SELECT w, d, sum(amount) total FROM history GROUP BY w, d) h USING (w, d)
    WHERE ytd <> total`,
  10: `(SELECT cw w, cd d, c, sum(amount) total FROM history GROUP BY cw, cd, c) h
    JOIN customer USING (w, d, c) WHERE ytd <> total`,
  11: `district x WHERE (SELECT count(*) FROM orders WHERE ${ofDistrict})
    - (SELECT count(*) FROM new_order WHERE ${ofDistrict})
    <> ${deliveredCount} + (SELECT sum(deliveries) FROM customer WHERE ${ofDistrict})`,
  12: `(SELECT w, d, c,
      sum((SELECT sum(amount) FROM order_line WHERE ${ofOrder} AND delivered IS NOT NULL)) total
    FROM orders x GROUP BY w, d, c) l
    JOIN customer USING (w, d, c) WHERE balance + ytd <> coalesce(total, 0)`,
};

/**
 * @param countOf runs a statement, and gives its column `count`
 * @throws if a condition is violated
 */
export async function checkConditions(
  countOf: (sql: string) => Promise<number>,
  { newOrder, payment }: Acknowledged,
): Promise<void> {
  const rowsIn = (from: string): Promise<number> =>
    countOf(`SELECT count(*) AS count FROM ${from}`);
  for (const [number, from] of Object.entries(violations))
    if ((await rowsIn(from)) !== 0) throw new Error(`consistency condition ${number} is violated`);
  const firstCount = (await rowsIn('warehouse')) * districtCount * customerCount;
  for (const [table, count] of Object.entries({ orders: newOrder, history: payment })) {
    const addedCount = (await rowsIn(table)) - firstCount;
    if (addedCount !== count)
      throw new Error(`${table} has ${addedCount} new rows, but ${count} were acknowledged`);
  }
}
