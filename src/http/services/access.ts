// Validates and authorizes the calls of services that come over HTTP. `authorizeCall` is the one
// way from the names in a request to a command or query: it finds what is public, checks the input,
// computes the key, and asks the token and the service's hook `authorize`.

import { invalidArgument, KommanderError } from '../../base/errors.ts';
import { shownJson } from '../../base/shown-json.ts';
import { isThenable } from '../../base/thenables.ts';
import { stackOf } from '../../base/thrown.ts';
import { CallTime } from '../../node-services/calls/call-time.ts';
import {
  type Method,
  methodsOf,
  type ServiceAccess,
  validKey,
} from '../../node-services/calls/service-access.ts';
import { accessOf } from '../../node-services/calls/service-handles.ts';
import type { Parsed } from '../../services/commands/schema.ts';
import type { AnyDefinition, PublicCall } from '../../services/definition.ts';
import type { Caller } from '../caller.ts';
import type { Served } from '../group.ts';
import { writeTimeoutMs } from '../idempotency.ts';
import { Leaders } from '../leaders.ts';
import type { FirstBeats } from './first-beats.ts';
import { parsedWithinBudget } from './validation-budget.ts';

/** A service of the node. */
export interface ServedService {
  readonly served: Served;
  /** In the option `machines`. */
  readonly name: string;
  readonly machine: { readonly commands: unknown; readonly queries: unknown };
  readonly definition: AnyDefinition;
  readonly access: ServiceAccess;
  /** The public commands and queries. A command's outcome is passed on as it is. */
  readonly methods: ReadonlyMap<string, Method>;
  readonly leaders: Leaders;
}

export interface ServedServices extends Served {
  /** The services that have anything public. */
  readonly services: ReadonlyMap<string, ServedService>;
  /** The shared timer that detects queries slow enough to need keep-alives. */
  readonly firstBeats: FirstBeats;
  /** Their OpenAPI document, once it has been asked for. */
  openApi?: string;
}

/** A call that has been validated and authorized. */
export interface AuthorizedCall {
  readonly service: ServedService;
  readonly caller: Caller;
  readonly method: Method;
  /**
   * `rawInput` is the input as the caller has sent it, and `input` as the schema has returned it.
   */
  readonly rawInput: unknown;
  readonly input: unknown;
  /** Empty if the command or query has none. */
  readonly key: string;
}

interface NamedCall {
  readonly name: string;
  readonly rawInput: unknown;
  /** Whether an error has the schema's issues. Those of a whole batch could fill the heap. */
  readonly keepsIssues?: boolean;
}

export function serveServices(served: Served, firstBeats: FirstBeats): ServedServices {
  const services = new Map<string, ServedService>();
  for (const [name, factory] of Object.entries(served.namedMachines)) {
    const { definition } = factory as { readonly definition?: AnyDefinition };
    if (definition?.commands === undefined) continue;
    const machine = factory as object as ServedService['machine'];
    const access = accessOf(served.node.service(machine));
    const methods = new Map<string, Method>();
    for (const method of [...methodsOf(access, 'commands'), ...methodsOf(access, 'queries')])
      if (method.operation.options?.public === true) methods.set(method.name, method);
    if (methods.size === 0 && !definition.publicEvents?.length) continue;
    const leaders = new Leaders(served.node, name);
    services.set(name, { served, name, machine, definition, access, methods, leaders });
  }
  return { ...served, services, firstBeats };
}

/** @throws ROUTE_NOT_FOUND */
export function serviceNamed({ services }: ServedServices, name: string): ServedService {
  const service = services.get(name);
  if (service !== undefined) return service;
  throw notFound(
    `this node has no service ${shownJson(name, 64)} with anything public; it has ${listed(services)}. Use its name in the option machines; after a rollback, deploy an image that has it`,
    name,
  );
}

/** @throws ROUTE_NOT_FOUND */
export function methodNamed(service: ServedService, name: string): Method {
  const method = service.methods.get(name);
  if (method !== undefined) return method;
  throw notFound(
    `the service "${service.name}" has no public command or query ${shownJson(name, 64)}; it has ${listed(service.methods)}. To make one public, give it the option "public: true"`,
    `${service.name}/${name}`,
  );
}

/**
 * It returns a promise only if the schema or the hook does.
 *
 * @throws ROUTE_NOT_FOUND, INVALID_ARGUMENT, PERMISSION_DENIED, WAIT_TIMEOUT, QUEUE_FULL
 */
export function authorizeCall(
  service: ServedService,
  caller: Caller,
  { name, rawInput, keepsIssues }: NamedCall,
): AuthorizedCall | Promise<AuthorizedCall> {
  const method = methodNamed(service, name);
  if (caller.access !== 'full' && needsFullAccess(method)) {
    const message = `${name} of "${service.name}" needs a token with full access, because it reaches all data of the service; nothing was done`;
    const details = { reason: 'keys-only' };
    throw new KommanderError(message, { code: 'PERMISSION_DENIED', details });
  }
  // The key is known only after the schema has run, but many refusals do not depend on it.
  const action = method.kind === 'commands' ? 'write' : 'read';
  if (method.operation.options?.key === undefined || !caller.reachesService(action, service.name))
    caller.checkService(action, service.name, undefined);
  // Without a schema nothing would check an input, so an input is refused. Null is accepted,
  // because other languages send it for no input.
  if (method.operation.options?.input === undefined && rawInput !== undefined) {
    if (rawInput === null) return authorizeCall(service, caller, { name, rawInput: undefined });
    const problem = `${name} has no schema, and so takes no input through the port; send none, or add the option "input" to its definition`;
    throw invalidArgument('input', problem);
  }
  const authorizeParsed = ({ value: input }: Parsed): AuthorizedCall | Promise<AuthorizedCall> => {
    const key = validKey(method.operation, input);
    const { id } = caller;
    const callerMethod = id === undefined ? method : { ...method, caller: id };
    const authorized = { service, caller, method: callerMethod, rawInput, input, key };
    return checkAuthorized(authorized)?.then(() => authorized) ?? authorized;
  };
  const refuse = (error: unknown): never => {
    if (!keepsIssues && error instanceof Error) Reflect.set(Object(error.cause), 'issues', []);
    throw error;
  };
  let parsing: Parsed | Promise<Parsed>;
  try {
    parsing = parsedWithinBudget(method.operation, rawInput);
  } catch (error) {
    return refuse(error);
  }
  return isThenable(parsing)
    ? timeOf(service).waitForSchema(parsing).then(authorizeParsed, refuse)
    : authorizeParsed(parsing);
}

/** This symbol is on the commands of the workflows' workers, and on the calls of the SQL driver. */
const fullAccessKey = Symbol.for('kommander.fullAccess');

export function needsFullAccess({ operation }: Method): boolean {
  return fullAccessKey in (operation.options ?? {});
}

/**
 * Many runs of workflows share a key. So a query of one run has a function under this symbol, which
 * gives the key that a token needs instead.
 */
const tokenKey = Symbol.for('kommander.tokenKey');

/** The key that the token of a call must cover; undefined for all keys. */
function tokenKeyOf({ method, input, key }: AuthorizedCall): string | undefined {
  const { options } = method.operation;
  if (options?.key === undefined) return undefined;
  const tokenKeyFromInput = Reflect.get(options, tokenKey) as
    | ((input: unknown) => string)
    | undefined;
  return tokenKeyFromInput === undefined ? key : tokenKeyFromInput(input);
}

/** @throws PERMISSION_DENIED, WAIT_TIMEOUT */
export function checkAuthorized(authorized: AuthorizedCall): Promise<void> | undefined {
  const { service, caller, method, input } = authorized;
  const kind = method.kind === 'commands' ? 'command' : 'query';
  // A stream re-authenticates, and its token may map to another caller id by then. A personal
  // query, whose answer depends on the caller, must not continue in that case.
  if (caller.id !== method.caller && service.access.personalQueries.has(method.name)) {
    const message = `the answer of ${method.name} is for another caller than the credentials name now; ask again`;
    const details = { reason: 'not-authorized' };
    throw new KommanderError(message, { code: 'PERMISSION_DENIED', details });
  }
  const key = tokenKeyOf(authorized);
  return checkAllowed(service, caller, { kind, name: method.name, input, key });
}

/** Asks the token, and then the hook. @throws PERMISSION_DENIED, WAIT_TIMEOUT */
export function checkAllowed(
  service: ServedService,
  caller: Caller,
  { kind, name, input, key }: Omit<PublicCall, 'caller'>,
): Promise<void> | undefined {
  caller.checkService(kind === 'command' ? 'write' : 'read', service.name, key);
  const { authorize } = service.definition;
  if (authorize === undefined) return undefined;
  const checkVerdict = (verdict: unknown): undefined => {
    if (verdict !== true) throw denied(service, 'does not allow this call', 'not-authorized');
  };
  const fail = (error: unknown): never => {
    const fields = { service: service.name, name, error: stackOf(error) };
    service.served.observer({ level: 'error', name: 'authorize-failed', fields });
    throw denied(service, "has thrown, see the node's log", 'authorize-failed');
  };
  let verdict: unknown;
  try {
    verdict = authorize({ caller: caller.id, kind, name, input, key });
  } catch (error) {
    fail(error);
  }
  if (!isThenable(verdict)) return checkVerdict(verdict);
  return timeOf(service).waitFor(Promise.resolve(verdict).then(checkVerdict, fail), () => {
    const message = `authorize of the service "${service.name}" has not decided in ${writeTimeoutMs} ms; nothing was done`;
    const details = { timeoutMs: writeTimeoutMs };
    return new KommanderError(message, { code: 'WAIT_TIMEOUT', details });
  });
}

function timeOf({ access }: ServedService): CallTime<{ readonly timeoutMs: number }> {
  return new CallTime(access.owner.timing, { timeoutMs: writeTimeoutMs });
}

function denied({ name }: ServedService, problem: string, reason: string): KommanderError {
  const message = `authorize of the service "${name}" ${problem}; nothing was done`;
  return new KommanderError(message, { code: 'PERMISSION_DENIED', details: { reason } });
}

function notFound(message: string, rest: string): KommanderError {
  const details = { path: `/v1/services/${rest.slice(0, 200)}` };
  return new KommanderError(message, { code: 'ROUTE_NOT_FOUND', details });
}

function listed(named: ReadonlyMap<string, unknown>): string {
  return [...named.keys()].join(', ') || 'none';
}
