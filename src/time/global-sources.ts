// Makes the global clock and random functions ask the present sources (`base/sources.ts`).
//
// Functions such as `Date.now` are wrapped once and for good, so that a reference which a module
// takes while it loads asks too. The class `Date` is replaced only while there are sources: a
// lasting replacement would differ from the `Date` that earlier modules have kept, and decorators
// and serialisers compare the two. docs/internals/state-machines.md has the limits.

import crypto from 'node:crypto';
import { syncBuiltinESMExports } from 'node:module';
import { type Reader, type Sources, sourceState } from '../base/sources.ts';

type AnyFunction = (this: unknown, ...args: unknown[]) => unknown;

/** Those that a runtime lacks are left out. Its `getRandomValues` calls that of Web Crypto. */
const randomFunctions = [
  'randomUUID',
  'randomUUIDv7',
  'randomBytes',
  'randomInt',
  'randomFill',
  'randomFillSync',
  'generateKey',
  'generateKeySync',
  'generateKeyPair',
  'generateKeyPairSync',
  'generatePrime',
  'generatePrimeSync',
] as const;

/** Does nothing if this or another copy of the package has done it. */
export function wrapGlobalSources(): void {
  if (sourceState.onChange !== undefined) return;
  // The global may be the fake of a test runner, but its instances are real.
  const HostDate = new Date(0).constructor as DateConstructor;
  wrap(HostDate, 'now', wrappedNow);
  const random = wrap(Math, 'random', wrappedRandom) as () => number;
  sourceState.onChange = globalsSwitch(HostDate, random);
  wrapDateTimeFormat();
  wrapTemporal();
  const { webcrypto } = crypto;
  for (const key of randomFunctions) wrapSecret(crypto, key);
  for (const key of ['randomUUID', 'getRandomValues']) wrapSecret(ownerOf(webcrypto, key), key);
  wrapSecret(ownerOf(webcrypto.subtle, 'generateKey'), 'generateKey', 'crypto.subtle');
  // A module that imports one of them by its name gets the wrapper too, even if it has loaded.
  syncBuiltinESMExports();
}

/**
 * @returns the wrapper, which has the properties of the real function, such as those for
 *   `promisify`. A frozen owner keeps the real one.
 */
function wrap(owner: object, key: string, make: (real: AnyFunction) => Reader): Reader | undefined {
  const real: unknown = Reflect.get(owner, key);
  if (typeof real !== 'function') return undefined;
  const wrapper = make(real as AnyFunction);
  for (const name of Reflect.ownKeys(real))
    Reflect.defineProperty(wrapper, name, Reflect.getOwnPropertyDescriptor(real, name) ?? {});
  Reflect.defineProperty(owner, key, { value: wrapper });
  return wrapper;
}

function ownerOf(object: object, key: string): object {
  return Object.hasOwn(object, key) ? object : (Object.getPrototypeOf(object) as object);
}

function wrappedNow(real: () => unknown): Reader {
  const now = (): unknown => sourceState.present?.timeMs('Date.now', now) ?? real();
  return now;
}

function wrappedRandom(real: () => unknown): Reader {
  const random = (): unknown => sourceState.present?.fraction('Math.random', random) ?? real();
  return random;
}

/** @returns what replaces `Date` while there are sources, and `Math` if `random` is not its own */
function globalsSwitch(HostDate: DateConstructor, random: () => number): (isOn: boolean) => void {
  let outerDate = HostDate;
  let outerMath: Math | undefined;
  const SourceDate = sourceDateOf(HostDate, () => outerDate);
  const sourceMath = Object.create(Math, { random: { value: random, writable: true } }) as Math;
  const { prototype } = HostDate;
  let isPrototypeFrozen = false;
  const setConstructor = (value: DateConstructor): void => {
    try {
      if (!isPrototypeFrozen) prototype.constructor = value;
    } catch {
      isPrototypeFrozen = true;
    }
  };
  return (isOn) => {
    const { Date: presentDate, Math: presentMath } = globalThis;
    setConstructor(isOn ? SourceDate : HostDate);
    if (isOn) {
      if (presentDate !== SourceDate) outerDate = presentDate;
      globalThis.Date = SourceDate;
      // It is a test's stub, or `Math` was frozen before it could get the wrapper.
      if (presentMath.random === random) return;
      outerMath = presentMath;
      globalThis.Math = sourceMath;
    } else {
      // Fake timers may have replaced it during a check, which lasts for many turns.
      if (presentDate === SourceDate) globalThis.Date = outerDate;
      if (outerMath !== undefined) globalThis.Math = outerMath;
      outerMath = undefined;
    }
  };
}

/** Makes real dates. Where the sources give no time, it is that of `outer`, which may be fake. */
function sourceDateOf(HostDate: DateConstructor, outer: () => DateConstructor): DateConstructor {
  const timeMs = (name: string, reader: Reader): number =>
    sourceState.present?.timeMs(name, reader) ?? outer().now();
  function SourceDate(...args: unknown[]): unknown {
    if (new.target === undefined) return String(new HostDate(timeMs('Date', SourceDate)));
    const given = args.length > 0 ? args : [timeMs('new Date', SourceDate)];
    return Reflect.construct(HostDate, given, new.target === SourceDate ? HostDate : new.target);
  }
  const now = (): number => timeMs('Date.now', now);
  SourceDate.prototype = HostDate.prototype;
  // A bound function prints as native code, by which `builtInOf` and others know a built-in class.
  const bound = Object.setPrototypeOf(SourceDate.bind(undefined), HostDate) as object;
  return Object.defineProperties(bound, {
    name: { value: HostDate.name },
    length: { value: HostDate.length },
    prototype: { value: HostDate.prototype },
    now: { value: now, writable: true, configurable: true },
  }) as DateConstructor;
}

/** Without an argument, its methods format the present time. */
function wrapDateTimeFormat(): void {
  const prototype: object | undefined = globalThis.Intl?.DateTimeFormat.prototype;
  const property: { readonly get?: AnyFunction } | undefined =
    prototype && Object.getOwnPropertyDescriptor(prototype, 'format');
  const getFormat = property?.get;
  if (prototype === undefined || getFormat === undefined) return;
  const withTime = (real: AnyFunction): Reader =>
    function format(this: unknown, date?: unknown): unknown {
      const isNow = date === undefined;
      return real.call(
        this,
        isNow ? sourceState.present?.timeMs('Intl.DateTimeFormat', format) : date,
      );
    };
  wrap(prototype, 'formatToParts', withTime);
  // `format` is a getter, which gives one bound function for each instance.
  const wrapperKey = Symbol('kommander.format');
  Reflect.defineProperty(prototype, 'format', {
    get(this: unknown): Reader {
      const bound = getFormat.call(this) as AnyFunction & { [wrapperKey]?: Reader };
      bound[wrapperKey] ??= withTime(bound);
      return bound[wrapperKey];
    },
  });
}

interface TemporalApi {
  readonly Now: { timeZoneId(): string };
  readonly Instant: {
    fromEpochMilliseconds(ms: number): { toZonedDateTimeISO(zone: unknown): object };
  };
}

/** A build of Node.js may lack `Temporal`. */
function wrapTemporal(): void {
  const { Temporal } = globalThis as { Temporal?: TemporalApi };
  if (Temporal === undefined) return;
  const conversions = {
    instant: 'toInstant',
    zonedDateTimeISO: undefined,
    plainDateTimeISO: 'toPlainDateTime',
    plainDateISO: 'toPlainDate',
    plainTimeISO: 'toPlainTime',
  };
  for (const [key, conversion] of Object.entries(conversions))
    wrap(Temporal.Now, key, (real) => {
      const now = (zone?: unknown): unknown => {
        const timeMs = sourceState.present?.timeMs(`Temporal.Now.${key}`, now);
        if (timeMs === undefined) return real(zone);
        const instant = Temporal.Instant.fromEpochMilliseconds(timeMs);
        const zoned = instant.toZonedDateTimeISO(zone ?? Temporal.Now.timeZoneId());
        return conversion ? (Reflect.get(zoned, conversion) as AnyFunction).call(zoned) : zoned;
      };
      return now;
    });
}

function wrapSecret(owner: object, key: string, ownerName = 'crypto'): void {
  const name = `${ownerName}.${key}`;
  wrap(owner, key, (real) => {
    function secret(this: unknown, ...args: unknown[]): unknown {
      const { present } = sourceState;
      return present === undefined ? real.apply(this, args) : ask(present, this, ...args);
    }
    // It stands apart, because its closure would slow down every call of `secret`.
    function ask(sources: Sources, self: unknown, ...args: unknown[]): unknown {
      try {
        return sources.secret(name, secret, () => real.apply(self, args), args);
      } catch (error) {
        markPoolEmpty(args[0]);
        throw error;
      }
    }
    return secret;
  });
}

/**
 * nanoid keeps random bytes for 128 ids. If their first filling throws, releases such as 3.3.11 and
 * 5.1.6 give empty ids ever after, in the whole process. They take a new pool if this one seems
 * empty, so it does, for one reading.
 */
function markPoolEmpty(pool: unknown): void {
  if (!Buffer.isBuffer(pool) || pool.length <= 256 || pool.length % 128 !== 0) return;
  const get = (): number => {
    Reflect.deleteProperty(pool, 'length');
    return 0;
  };
  Reflect.defineProperty(pool, 'length', { get, configurable: true });
}
