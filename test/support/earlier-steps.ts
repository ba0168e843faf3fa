// Puts entries into a log that leaders no longer write, but that stored logs still have.

import type { TestContext } from 'node:test';
import { KommanderError } from '../../src/base/errors.ts';
import { partitionBusy } from '../../src/cluster/map-commands.ts';
import { Journals } from '../../src/node-services/events/journals.ts';
import { type Agenda, type LeaderStep, serviceStepCodec } from '../../src/ports/service-steps.ts';
import type { StateMachine } from '../../src/ports/state-machine.ts';

type Writer = Parameters<typeof serviceStepCodec.write>[0];

/**
 * Every step of a service is stored as `replace` gives it. For undefined, its append fails.
 * @returns the function that ends this before the test does
 */
export function storeStepsAs(
  t: TestContext,
  replace: (step: LeaderStep) => LeaderStep | undefined,
): () => void {
  const write = serviceStepCodec.write.bind(serviceStepCodec);
  const { mock } = t.mock.method(serviceStepCodec, 'write', (writer: Writer, step: LeaderStep) =>
    write(writer, replace(step) ?? withhold()),
  );
  return () => mock.restore();
}

function withhold(): never {
  throw partitionBusy(0, 'the test withholds this step');
}

/** A new partition begins with the first format of the journal. */
export function withFirstJournal(step: LeaderStep): LeaderStep {
  const upgrades = step.kind === 'journal' || step.kind === 'transact' || step.kind === 'check';
  return upgrades ? { kind: 'begin', version: step.version } : step;
}

/** Timers fire without the step from which on those that throw are kept. */
export function droppingFailedTimers(step: LeaderStep): LeaderStep {
  return step.kind === 'orderFailedTimers' ? { kind: 'fire' } : step;
}

type Factory = (...given: never[]) => unknown;

/**
 * The same service, but its log gets none of the steps `guard`, `confine`, `transact` and `check`
 * while `isEarlier`. It hides them from the leader, and applies every entry as the service does.
 */
export function withEarlierRules<Service extends Factory>(
  service: Service,
  isEarlier = (): boolean => true,
): Service {
  return new Proxy(service, {
    apply(_service, _this, given: never[]) {
      const machine = service(...given) as Required<StateMachine>;
      const agenda = machine.agenda.bind(machine);
      machine.agenda = (news) =>
        isEarlier() ? earlierAgenda(agenda(news) as Agenda) : agenda(news);
      return machine;
    },
  });
}

function earlierAgenda({ _hasInitialEntries, _dueSteps = [], _rules, ...rest }: Agenda): Agenda {
  const due = _dueSteps.filter((kind) => kind !== 'guard');
  return {
    ...rest,
    ...(due.length > 0 && { _dueSteps: due }),
    _rules: { ..._rules, transact: undefined, check: undefined },
  };
}

export interface EarlierRules {
  /** As `withEarlierRules`. */
  of<Service extends Factory>(service: Service): Service;
  /** Nodes that start from now on write today's entries. */
  end(): void;
}

/** As `withEarlierRules`, and subscriptions write no `guard` either. */
export function earlierRules(t: TestContext): EarlierRules {
  let isEarlier = true;
  const write = Reflect.get(Journals.prototype, 'write');
  t.mock.method(
    Journals.prototype,
    'write',
    async function (this: Journals, ...given: Parameters<typeof write>) {
      if (!isEarlier || given[1].kind !== 'guard') return await write.apply(this, given);
      throw new KommanderError('the test withholds this step', {
        code: 'UPGRADE_NEEDED',
        details: {},
      });
    },
  );
  return {
    of: (service) => withEarlierRules(service, () => isEarlier),
    end() {
      isEarlier = false;
    },
  };
}
