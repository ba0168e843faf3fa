// The application whose data the archives of release 0.4.0 hold: three banks with the same
// commands, and workflows that call them. A bank keeps every posting, also two equal ones, so
// whatever runs twice or never shows. The archives are replayed with this code: do not change it.

import {
  type CommandContext,
  command,
  defineMachine,
  query,
  unchecked,
} from '../../../src/index.ts';
import { recipeMachine } from '../../../src/recipes/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import {
  defineWorkflow,
  type Flow,
  type StepContext,
  workflowMachine,
} from '../../../src/workflows/index.ts';

/** The archives were written without the bank `archive`, so the messages to it are unsent. */
export type Bank = 'memory' | 'sqlite' | 'archive';

interface Payment {
  readonly account: string;
  readonly id: string;
  readonly value?: unknown;
}

interface Transfer extends Payment {
  readonly to: string;
  readonly bank: Bank;
  readonly answer?: 'onRefusal' | 'onReply';
}

export type Posting = Record<'account' | 'id' | 'value' | 'caller' | 'code', string> & {
  timeMs: number;
};

interface Ledger<State> {
  add(state: State, posting: Posting): void;
  all(state: State, account?: string): Posting[];
}

/** Stands for the other systems that steps call. An undo passes on the result of its step. */
export type Outside = (
  run: string,
  step: string,
  context: StepContext,
  undone?: unknown,
) => unknown;

const events = { posted: unchecked<{ id: string }>() };
type Context = CommandContext<typeof events>;
type Target = (state: never, input: Payment, context: never) => Posting;
type Plan = { bank: Bank; fate: string };

/** Data as JSON, in which nothing of it is lost. */
export function plain(value: unknown): unknown {
  if (value instanceof Date) return { date: value.getTime() };
  if (value instanceof Uint8Array) return { bytes: Buffer.from(value).toString('hex') };
  if (value instanceof Map) return { map: plain([...value]) };
  if (value instanceof Set) return { set: plain([...value]) };
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value === 'object' && value !== null)
    return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, plain(each)]));
  const isLost =
    value === undefined ||
    typeof value === 'bigint' ||
    (typeof value === 'number' && !Number.isFinite(value));
  return isLost ? { [typeof value]: String(value) } : value;
}

export function applicationOf(outside: Outside) {
  const commandOf = (bank: Bank, name: string): Target =>
    Reflect.get(banks[bank].commands, name) as Target;
  const starting = (id: string, plan: Plan): ReturnType<typeof order.starting> =>
    order.starting(id, plan);

  function operations<State>(name: Bank, ledger: Ledger<State>) {
    const byAccount = <Input extends Payment>() => ({
      input: unchecked<Input>(),
      key: ({ account }: Input) => account,
    });
    function add(state: State, { account, id, value }: Payment, context: Context): Posting {
      const posting = {
        account,
        id,
        value: JSON.stringify(plain(value)),
        caller: context.caller ?? '',
        code: context.newId(),
        timeMs: context.timeMs,
      };
      ledger.add(state, posting);
      context.emit('posted', { id });
      return posting;
    }
    function post(state: State, payment: Payment, context: Context) {
      const { account, id } = payment;
      const isClosed =
        account.startsWith('closed') && id !== 'open' && ledger.all(state, account).length === 0;
      return isClosed ? context.refuse('CLOSED', { account }) : add(state, payment, context);
    }
    function transfer(state: State, given: Transfer, context: Context): Posting {
      const { account, id, value, to, bank, answer } = given;
      const answered = commandOf(name, 'answered');
      const ways = {
        onReply: { onReply: answered, tag: { account, id } },
        onRefusal: { onRefusal: answered },
      };
      context.send(commandOf(bank, 'post'), { account: to, id, value }, answer ? ways[answer] : {});
      return add(state, { account, id, value }, context);
    }
    function answered(state: State, { id }: Payment, context: Context): Posting {
      const { key: account, refusal } = context;
      const value = refusal?.details ?? (context.result as Posting).id;
      return add(state, { account, id: `${id} ${refusal?.code ?? 'arrived'}`, value }, context);
    }
    function place(_: State, { account, id }: Payment, context: Context): void {
      const plan = { bank: name, fate: 'sleeps soon' };
      context.send(workflowMachine.commands.start, starting(id, plan));
      context.send(recipeMachine.commands.push, { queue: 'mails', value: id });
      const later = { account, id: 'timer' };
      context.setTimer(id, { afterMs: 1_800_000 }, commandOf(name, 'post'), later);
    }
    const deeper = (depth: number): number => deeper(depth + 1) + 1;
    return {
      name,
      events,
      journal: { keptBytes: 4_000_000 },
      commands: {
        post: command(byAccount<Payment>(), post),
        undo: command(byAccount<Payment>(), (state: State, payment, context: Context) =>
          add(state, { ...payment, id: `undo ${payment.id}` }, context),
        ),
        transfer: command(byAccount<Transfer>(), transfer),
        answered: command({ key: ({ account }: Payment) => account }, answered),
        order: command(byAccount<Payment>(), place),
        // The archives have an entry of this command that was skipped.
        overflow: command(byAccount<Payment>(), (): number => deeper(0)),
      },
      queries: {
        all: query({ combine: (parts: Posting[][]) => parts.flat() }, (state: State) =>
          ledger.all(state),
        ),
      },
    };
  }

  const inMemory = (name: Bank) =>
    defineMachine({
      keyed: true,
      initial: () => new Map<string, Posting[]>(),
      ...operations(name, memoryLedger),
    });
  const inSqlite = defineMachine({
    initial: sqlite({ schema, keys: { postings: 'account' } }),
    ...operations('sqlite', sqliteLedger),
  });
  /** All have the same handle, and their states show in no call. */
  const banks: Record<Bank, ReturnType<typeof inMemory>> = {
    memory: inMemory('memory'),
    sqlite: inSqlite as never,
    archive: inMemory('archive'),
  };

  const stepIn = (flow: Flow, name: string, options: object = {}) =>
    flow.step(name, (context) => outside(flow.id, name, context), options);

  async function fulfil(flow: Flow, { bank, fate }: Plan) {
    const undoable = (name: string) =>
      stepIn(flow, name, {
        undo: (result: unknown, context: StepContext) =>
          outside(flow.id, `undo ${name}`, context, result),
      });
    const wait = (name = 'delivered') =>
      flow.waitFor(name, { timeout: '14d', signal: 'delivered' });
    const fates: Record<string, () => Promise<unknown>> = {
      'sleeps soon': () => flow.sleep('rest', '30m'),
      'sleeps late': () => flow.sleep('rest', '10d'),
      waits: wait,
      'waits in vain': wait,
      cancelled: wait,
      async 'has signals'() {
        await flow.sleep('rest', '30m');
        return [await wait(), await wait('delivered again')];
      },
      halfway: () => stepIn(flow, 'hang'),
      'backs off': () => stepIn(flow, 'flaky', { backoff: '30m' }),
      failed: () => stepIn(flow, 'flaky', { attempts: 1 }),
      undoing: () => Promise.reject(new Error('out of stock')),
      parent: () => flow.child('part', part, undefined),
      async calling() {
        const filed = { account: flow.id, id: 'file' };
        return ((await flow.call('file', commandOf('archive', 'post'), filed)) as Posting).id;
      },
      'has a long history': async () => [
        await Promise.all(Array.from({ length: 150 }, (_, at) => stepIn(flow, `item ${at}`))),
        await wait(),
      ],
    };
    const payment = { account: flow.id, id: 'pay' };
    const undo = commandOf(bank, 'undo');
    const paid = (await flow.call('pay', commandOf(bank, 'post'), payment, { undo })) as Posting;
    const [packed, booked] = [await undoable('pack'), await undoable('book')];
    const more = await fates[fate]?.();
    return { paid: paid.code, packed, booked, more, sent: await stepIn(flow, 'send') };
  }
  const order = defineWorkflow('order', fulfil);
  const part = defineWorkflow('part', async (flow: Flow) => [
    await stepIn(flow, 'begin'),
    await flow.waitFor('delivered'),
  ]);
  const machines = { ...banks, recipes: recipeMachine, workflows: workflowMachine };
  return { banks, order, part, machines };
}

const memoryLedger: Ledger<Map<string, Posting[]>> = {
  add: (accounts, posting) =>
    accounts.set(posting.account, [...(accounts.get(posting.account) ?? []), { ...posting }]),
  all: (accounts, account) =>
    account === undefined ? [...accounts.values()].flat() : (accounts.get(account) ?? []),
};

const schema =
  'CREATE TABLE postings (account TEXT, place INTEGER, id TEXT, value TEXT, caller TEXT, code TEXT, timeMs INTEGER, PRIMARY KEY (account, place))';
const select = 'SELECT account, id, value, caller, code, timeMs FROM postings';

const sqliteLedger: Ledger<Database> = {
  add: (db, posting) =>
    db.run(
      'INSERT INTO postings VALUES (:account, (SELECT count(*) FROM postings WHERE account = :account), :id, :value, :caller, :code, :timeMs)',
      posting,
    ),
  all(db, account) {
    const rows =
      account === undefined
        ? db.all<Posting>(`${select} ORDER BY account, place`)
        : db.all<Posting>(`${select} WHERE account = ? ORDER BY place`, account);
    return rows.map((row) => ({ ...row }));
  },
};
