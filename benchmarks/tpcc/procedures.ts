// The transactions of `transactions.ts` as functions in PL/pgSQL, so that each takes one round trip
// to PostgreSQL.

import { districtCount, upTo } from './tables.ts';
import { addressColumns } from './transactions.ts';

const nowMs = 'now_ms bigint := extract(epoch FROM now()) * 1000';
const stockInfo = `CASE _d ${upTo(districtCount)
  .map((d) => `WHEN ${d} THEN dist${d}`)
  .join(' ')} END`;

function customerByName(district: string): string {
  return `IF _c IS NULL THEN
    ids := ARRAY(SELECT c FROM customer WHERE ${district} AND lname = _name ORDER BY fname, c);
    _c := ids[(cardinality(ids) + 1) / 2];
  END IF;`;
}

/** The error of `newOrder` for an item that does not exist. */
export const noItemCode = 'P0002';

export const procedures = `
CREATE FUNCTION newOrder(_w int, _d int, _c int, items int[], supplies int[], quantities int[])
RETURNS json LANGUAGE plpgsql AS $$
DECLARE ${nowMs}; buyer record; it record; st record; _o int; _tax int; q int; total int := 0;
  lines json[] := '{}';
BEGIN
  SELECT discount, lname, credit, tax INTO buyer FROM customer JOIN warehouse USING (w)
    WHERE w = _w AND d = _d AND c = _c;
  UPDATE district SET next_o = next_o + 1 WHERE w = _w AND d = _d
    RETURNING next_o - 1, tax INTO _o, _tax;
  INSERT INTO orders
    VALUES (_w, _d, _o, _c, now_ms, NULL, cardinality(items), (_w = ALL (supplies))::int);
  INSERT INTO new_order VALUES (_w, _d, _o);
  FOR k IN 1..cardinality(items) LOOP
    q := quantities[k];
    SELECT price, name, data INTO STRICT it FROM item WHERE i = items[k];
    UPDATE stock SET quantity = quantity - q + CASE WHEN quantity - q >= 10 THEN 0 ELSE 91 END,
      ytd = ytd + q, order_count = order_count + 1,
      remote_count = remote_count + (supplies[k] <> _w)::int
      WHERE w = supplies[k] AND i = items[k] RETURNING quantity, data, ${stockInfo} AS info INTO st;
    INSERT INTO order_line
      VALUES (_w, _d, _o, k, items[k], supplies[k], NULL, q, q * it.price, st.info);
    total := total + q * it.price;
    lines[k] := json_build_array(it.name, it.price, st.quantity,
      it.data LIKE '%ORIGINAL%' AND st.data LIKE '%ORIGINAL%', q * it.price);
  END LOOP;
  RETURN json_build_array(_o, buyer, lines,
    round(total * (1 - buyer.discount / 1e4) * (1 + (_tax + buyer.tax) / 1e4)));
END $$;

CREATE FUNCTION payment(_w int, _d int, _cw int, _cd int, _c int, _name text, _amount int)
RETURNS json LANGUAGE plpgsql AS $$
DECLARE ${nowMs}; ids int[]; payer record; di record; wa record; note text;
BEGIN
  ${customerByName('w = _cw AND d = _cd')}
  UPDATE customer SET balance = balance - _amount, ytd = ytd + _amount, payments = payments + 1
    WHERE w = _cw AND d = _cd AND c = _c RETURNING fname, middle, lname, ${addressColumns}, phone,
    since, credit, credit_lim, discount, balance INTO payer;
  IF payer.credit = 'BC' THEN
    UPDATE customer SET data = substr(concat_ws(' ', _c, _cd, _cw, _d, _w, _amount) || data, 1, 500)
      WHERE w = _cw AND d = _cd AND c = _c RETURNING substr(data, 1, 200) INTO note;
  END IF;
  UPDATE district SET ytd = ytd + _amount WHERE w = _w AND d = _d
    RETURNING name, ${addressColumns} INTO di;
  UPDATE warehouse SET ytd = ytd + _amount WHERE w = _w RETURNING name, ${addressColumns} INTO wa;
  INSERT INTO history VALUES (_cw, _cd, _c, _w, _d, now_ms, _amount, wa.name || '    ' || di.name);
  RETURN json_build_array(payer, note, di, wa);
END $$;

CREATE FUNCTION orderStatus(_w int, _d int, _c int, _name text)
RETURNS json STABLE LANGUAGE plpgsql AS $$
DECLARE ids int[]; buyer record; latest record;
BEGIN
  ${customerByName('w = _w AND d = _d')}
  SELECT balance, fname, middle, lname INTO buyer FROM customer WHERE w = _w AND d = _d AND c = _c;
  SELECT o, entered, carrier INTO latest FROM orders WHERE w = _w AND d = _d
    AND o = (SELECT max(o + 0) FROM orders WHERE w = _w AND d = _d AND c = _c);
  RETURN json_build_array(buyer, latest, (SELECT json_agg(l) FROM (
    SELECT i, supply_w, quantity, amount, delivered FROM order_line
    WHERE w = _w AND d = _d AND o = latest.o) l));
END $$;

CREATE FUNCTION delivery(_w int, _carrier int) RETURNS json LANGUAGE plpgsql AS $$
DECLARE ${nowMs}; _o int; _c int; total bigint; done int[] := '{}';
BEGIN
  FOR _d IN 1..${districtCount} LOOP
    SELECT o INTO _o FROM new_order WHERE w = _w AND d = _d ORDER BY o LIMIT 1 FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    DELETE FROM new_order WHERE w = _w AND d = _d AND o = _o;
    UPDATE orders SET carrier = _carrier WHERE w = _w AND d = _d AND o = _o RETURNING c INTO _c;
    WITH lines AS (
      UPDATE order_line SET delivered = now_ms WHERE w = _w AND d = _d AND o = _o RETURNING amount)
    SELECT sum(amount) INTO total FROM lines;
    UPDATE customer SET balance = balance + total, deliveries = deliveries + 1
      WHERE w = _w AND d = _d AND c = _c;
    done := done || _o;
  END LOOP;
  RETURN to_json(done);
END $$;

CREATE FUNCTION stockLevel(_w int, _d int, threshold int)
RETURNS json STABLE LANGUAGE plpgsql AS $$
DECLARE _o int;
BEGIN
  SELECT next_o INTO _o FROM district WHERE w = _w AND d = _d;
  RETURN (SELECT to_json(count(DISTINCT i)) FROM order_line l
    WHERE w = _w AND d = _d AND o >= _o - 20 AND o < _o
    AND (SELECT quantity FROM stock s WHERE s.w = l.w AND s.i = l.i) < threshold);
END $$;`;
