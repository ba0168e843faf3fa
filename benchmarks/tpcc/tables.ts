// The nine tables of TPC-C, and their first rows at the full size of each warehouse. The statements
// run on SQLite and on PostgreSQL. Unlike in the specification, money is in cents, and the rows
// are made by arithmetic, so that every side has the same.

export const warehouseCountMax = 100;
export const districtCount = 10;
export const customerCount = 3_000;
export const itemCount = 100_000;
/** The first orders of a district that are delivered already. */
export const deliveredCount = 2_100;

/** The most rows of the table `numbers`, from which the others are filled. */
const batchCount = 5_000;
const syllables = 'BAR OUGHT ABLE PRI PRES ESE ANTI CALLY ATION EING'.split(' ');
const address = 'street1 TEXT, street2 TEXT, city TEXT, state TEXT, zip TEXT';

/** `w`, `d`, `c`, `o` and `i` are the ids of a warehouse, district, customer, order and item. */
export function schemaFor(product: 'sqlite' | 'postgres'): string {
  const clustered = product === 'sqlite' ? 'WITHOUT ROWID' : '';
  return `
    CREATE TABLE numbers (n INTEGER PRIMARY KEY, name TEXT);
    CREATE TABLE warehouse (w INTEGER PRIMARY KEY, name TEXT, ${address}, tax INT, ytd BIGINT);
    CREATE TABLE district (w INT, d INT, name TEXT, ${address}, tax INT, ytd BIGINT, next_o INT,
      PRIMARY KEY (w, d)) ${clustered};
    CREATE TABLE customer (w INT, d INT, c INT, fname TEXT, middle TEXT, lname TEXT, ${address},
      phone TEXT, since BIGINT, credit TEXT, credit_lim INT, discount INT, balance BIGINT,
      ytd BIGINT, payments INT, deliveries INT, data TEXT, PRIMARY KEY (w, d, c));
    CREATE INDEX customer_name ON customer (w, d, lname, fname, c);
    CREATE TABLE history (cw INT, cd INT, c INT, w INT, d INT, paid BIGINT, amount INT, data TEXT);
    CREATE TABLE orders (w INT, d INT, o INT, c INT, entered BIGINT, carrier INT, line_count INT,
      all_local INT, PRIMARY KEY (w, d, o)) ${clustered};
    CREATE INDEX orders_customer ON orders (w, d, c, o);
    CREATE TABLE new_order (w INT, d INT, o INT, PRIMARY KEY (w, d, o)) ${clustered};
    CREATE TABLE order_line (w INT, d INT, o INT, n INT, i INT, supply_w INT, delivered BIGINT,
      quantity INT, amount INT, info TEXT, PRIMARY KEY (w, d, o, n)) ${clustered};
    CREATE TABLE item (i INTEGER PRIMARY KEY, image INT, name TEXT, price INT, data TEXT);
    CREATE TABLE stock (w INT, i INT, quantity INT, ${upTo(districtCount).map((d) => `dist${d} TEXT`)},
      ytd INT, order_count INT, remote_count INT, data TEXT, PRIMARY KEY (w, i));`;
}

/** The statements that fill the tables. Each inserts at most 15,000 rows. */
export function* firstRows(warehouseCount: number): Generator<string> {
  const nameOf = (n: number): string =>
    lastName(n <= 1_000 ? n - 1 : ((((n * 37) % 256) | ((n * 7_919) % 1_000)) + 157) % 1_000);
  yield `INSERT INTO numbers VALUES ${upTo(batchCount).map((n) => `(${n}, '${nameOf(n)}')`)}`;
  const warehouse = `n, ${text(6, 10)}, ${place()}, n * 733 % 2001, 30000000`;
  yield insertion('warehouse', warehouseCount, warehouse);
  for (let at = 0; at < itemCount; at += batchCount) {
    const price = `100 + (n + ${at}) * 7919 % 9901`;
    yield insertion('item', batchCount, `n + ${at}, n, ${text(14, 24)}, ${price}, ${brand()}`);
  }
  for (const w of upTo(warehouseCount)) {
    const district = `${w}, n, ${text(6, 10)}, ${place()}, n * 577 % 2001, 3000000, 3001`;
    yield insertion('district', districtCount, district);
    const stock = `10 + n * 31 % 91, ${upTo(districtCount).map(() => text(24, 24))}, 0, 0, 0`;
    for (let at = 0; at < itemCount; at += batchCount)
      yield insertion('stock', batchCount, `${w}, n + ${at}, ${stock}, ${brand()}`);
    for (const d of upTo(districtCount)) yield* districtRows(w, d);
  }
}

/** The numbers from 1 to `count`. */
export function upTo(count: number): number[] {
  return Array.from({ length: count }, (_, at) => at + 1);
}

/** One of the 1,000 names of clause 4.3.2.3. */
export function lastName(number: number): string {
  return Array.from(String(number).padStart(3, '0'), (digit) => syllables[Number(digit)]).join('');
}

function* districtRows(w: number, d: number): Generator<string> {
  const rows = (table: string, count: number, columns: string): string =>
    insertion(table, count, `${w}, ${d}, ${columns}`);
  yield rows(
    'customer',
    customerCount,
    `n, ${text(8, 16)}, 'OE', name, ${place()}, ${text(16, 16)}, 1,
      CASE WHEN n % 10 = 7 THEN 'BC' ELSE 'GC' END, 5000000, n * 13 % 5001, -1000, 1000, 1, 0,
      ${text(300, 500)}`,
  );
  yield rows('history', customerCount, `n, ${w}, ${d}, 1, 1000, ${text(12, 24)}`);
  const carrier = `CASE WHEN n <= ${deliveredCount} THEN 1 + n % 10 END`;
  yield rows('orders', customerCount, `n, 1 + n * 1009 % 3000, 1, ${carrier}, 5 + n * 7 % 11, 1`);
  yield rows('new_order', customerCount - deliveredCount, `n + ${deliveredCount}`);
  for (let at = 0; at < customerCount; at += 1_000)
    yield `INSERT INTO order_line
      SELECT w, d, o, n, 1 + (o * 15 + n + d * 977) * 7919 % ${itemCount}, w,
        CASE WHEN o <= ${deliveredCount} THEN 1 END, 5,
        CASE WHEN o <= ${deliveredCount} THEN 0 ELSE 1 + o * n * 7919 % 999999 END, ${text(24, 24)}
      FROM orders CROSS JOIN (SELECT n FROM numbers WHERE n <= 15) line
      WHERE w = ${w} AND d = ${d} AND o > ${at} AND o <= ${at + 1_000} AND n <= line_count
      ORDER BY o, n`;
}

function insertion(table: string, count: number, columns: string): string {
  return `INSERT INTO ${table} SELECT ${columns} FROM numbers WHERE n <= ${count} ORDER BY numbers.n`;
}

/** An expression for letters whose number and choice depend on `n`. */
function text(lengthMin: number, lengthMax: number): string {
  const letters = upTo(lengthMax + 23).map(
    (n) => 97 + (((n * n * 7_919 + lengthMin) % 1_009) % 26),
  );
  const length = `${lengthMin} + n * 7 % ${lengthMax - lengthMin + 1}`;
  return `substr('${String.fromCharCode(...letters)}', 1 + n % 23, ${length})`;
}

function place(): string {
  return `${text(10, 20)}, ${text(10, 20)}, ${text(10, 20)}, 'XY', '123411111'`;
}

function brand(): string {
  return `${text(18, 42)} || CASE WHEN n % 10 = 3 THEN 'ORIGINAL' ELSE 'ordinary' END`;
}
