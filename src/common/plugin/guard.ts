/**
 * Wraps the hooks of a plugin, so that the broker can rely on their types. A plugin is JavaScript that no compiler has
 * checked: it may return anything, throw anything, or return a promise where none is awaited. Each such fault refuses
 * the one client or action concerned. The built-in hooks are not wrapped.
 */
import type { Env, Log, MonotonicClock } from '../base/env.js';
import { LimitedLog } from '../base/limited-log.js';
import type {
  AuthDecision,
  Authenticator,
  Authorizer,
  Balancer,
  Hooks,
  Identity,
  InterceptedMessage,
  Interception,
  Observer,
  Redirection,
  TenantProvider,
} from './plugin.js';

/** The longest string or binary data in an MQTT packet. */
const FIELD_BYTES_MAX = 65_535;
const REASON_LENGTH_MAX = 1024;
/** U+0000 and unpaired surrogates, which neither MQTT strings nor stored keys may contain. */
const FORBIDDEN_CHARACTERS = /[\0\p{Cs}]/gu;
/** The reason codes with which a CONNACK may refuse a client (MQTT 5, 3.2.2.2). */
const REFUSAL_CODES: ReadonlySet<unknown> = new Set([
  0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8a, 0x8c, 0x90, 0x95, 0x97, 0x99, 0x9a, 0x9b,
  0x9c, 0x9d, 0x9f,
]);
/** A hook may fail for every message, so the log is limited. */
const LINES_PER_SECOND_MAX = 10;
const FAILED = 'a hook of auth.plugin failed';

export const OBSERVER_EVENTS = [
  'connected',
  'disconnected',
  'subscribed',
  'unsubscribed',
  'published',
  'dropped',
] as const;

export type GuardedHooks = Omit<Hooks, 'close' | 'intercept'> & { readonly intercept?: GuardedIntercept };

type Report = (hook: string, thrown: unknown) => void;

/** Returns hooks that keep to their types. Only `authenticate`, `continue` and `settingsOf` can still throw, and only an Error. */
export function guardHooks(hooks: Hooks, env: Pick<Env<MonotonicClock>, 'clock' | 'log'>): GuardedHooks {
  const { authenticator, authorizer, observer, tenants, balancer } = hooks;
  const report = reporter(env);
  return {
    ...(authenticator && { authenticator: guardAuthenticator(authenticator, report) }),
    ...(authorizer && { authorizer: guardAuthorizer(authorizer, report) }),
    ...(observer && { observer: guardObserver(observer, report) }),
    ...(tenants && { tenants: guardTenants(tenants, report) }),
    ...(balancer && { balancer: guardBalancer(balancer, report) }),
    ...(hooks.intercept && { intercept: guardIntercept(hooks, report) }),
  };
}

/** Calls the plugin's `close`. A failure is logged, so that the broker still stops in order. */
export async function closeHooks(hooks: Hooks, log: Log): Promise<void> {
  try {
    await hooks.close?.();
  } catch (thrown) {
    log.error({ hook: 'close', err: errorOf(thrown) }, FAILED);
  }
}

/** Returns the response of a hook that may be asynchronous. Throws or rejects unless it is true or false. */
export function checkedVerdict(response: unknown): boolean | Promise<boolean> {
  return isThenable(response) ? Promise.resolve(response).then(booleanOf) : booleanOf(response);
}

function reporter({ clock, log }: Pick<Env<MonotonicClock>, 'clock' | 'log'>): Report {
  const lines = new LimitedLog(log.error.bind(log), LINES_PER_SECOND_MAX, () => clock.monotonicMs());
  return (hook, thrown) => lines.write(() => ({ hook, err: errorOf(thrown) }), FAILED);
}

/** Wraps a synchronous hook. If it throws, or returns anything but true or false, the result is `fallback`. */
function predicate<Args extends unknown[]>(
  hook: string,
  call: (...args: Args) => unknown,
  fallback: boolean,
  report: Report,
): (...args: Args) => boolean {
  return (...args) => {
    try {
      return booleanOf(call(...args));
    } catch (thrown) {
      report(hook, thrown);
      return fallback;
    }
  };
}

/** Returns a reader of `version`, which may be a getter. While that fails, the last version stands. */
function versionReader(hook: string, owner: { readonly version?: number }, report: Report): () => number {
  let version = 0;
  return () => {
    try {
      const current: unknown = owner.version ?? 0;
      // Versions are only compared for equality, so a string serves as well as a number.
      if (typeof current !== 'string' && !Number.isFinite(current)) throw wrongType(current, 'a number');
      version = current as number;
    } catch (thrown) {
      report(hook, thrown);
    }
    return version;
  };
}

// -- authenticator -----------------------------------------------------------------------------------------------

function guardAuthenticator(inner: Authenticator, report: Report): Authenticator {
  const version = versionReader('authenticator.version', inner, report);
  return {
    authenticate: request =>
      checkedDecision(() => inner.authenticate(request), request.authMethod !== undefined),
    continue: (exchange, data) => checkedDecision(() => inner.continue(exchange, data), true),
    get version() {
      return version();
    },
    ...(inner.isKnown && { isKnown: predicate('isKnown', inner.isKnown.bind(inner), false, report) }),
  };
}

/** `isEnhanced` is true if the client named an authentication method, without which it may be sent no data. */
function checkedDecision(call: () => unknown, isEnhanced: boolean): AuthDecision | Promise<AuthDecision> {
  const rethrow = (thrown: unknown): never => {
    throw errorOf(thrown);
  };
  try {
    const response = call();
    if (!isThenable(response)) return decisionOf(response, isEnhanced);
    return Promise.resolve(response)
      .then(settled => decisionOf(settled, isEnhanced))
      .catch(rethrow);
  } catch (thrown) {
    return rethrow(thrown);
  }
}

/** Copies a well-formed decision, so that the plugin cannot change it afterwards. Throws for any other answer. */
function decisionOf(response: unknown, isEnhanced: boolean): AuthDecision {
  if (!isObject(response)) throw wrongType(response, "a decision such as { kind: 'accept', tenant, user }");
  const { kind, reasonCode, reason, detail, passes, exchange, data } = response;
  if (kind === 'accept') return acceptanceOf(response, isEnhanced);
  if (kind === 'refuse') {
    if (!REFUSAL_CODES.has(reasonCode)) throw wrongField('reasonCode', 'a code of REFUSE');
    const text = typeof reason === 'string' ? reason : 'the authenticator gave no reason';
    return {
      kind,
      reasonCode: reasonCode as number,
      reason: shortened(text),
      ...(typeof detail === 'string' && { detail: shortened(detail) }),
      ...(passes === true && { passes }),
    };
  }
  if (kind !== 'continue') throw wrongField('kind', "'accept', 'refuse' or 'continue'");
  if (!isEnhanced) throw wrongField('kind', "'accept' or 'refuse' for a client without authMethod");
  if (!isObject(exchange)) throw wrongField('exchange', 'an object');
  return { kind, exchange, data: dataOf(data) };
}

function shortened(text: string): string {
  return text.slice(0, REASON_LENGTH_MAX).replace(FORBIDDEN_CHARACTERS, '\ufffd');
}

function acceptanceOf(response: Readonly<Record<string, unknown>>, isEnhanced: boolean): AuthDecision {
  const { tenant, user, attributes, responseInformation, data, isUnverified } = response;
  if (tenant === '') throw wrongField('tenant', 'a name, such as DEFAULT_TENANT');
  if (isGiven(attributes) && !isObject(attributes)) throw wrongField('attributes', 'an object');
  return {
    kind: 'accept',
    tenant: textOf('tenant', tenant),
    user: textOf('user', user),
    ...(isUnverified === true && { isUnverified }),
    ...(isGiven(attributes) && { attributes: attributes as Record<string, string> }),
    ...(isGiven(responseInformation) && {
      responseInformation: textOf('responseInformation', responseInformation),
    }),
    ...(isEnhanced && isGiven(data) && { data: dataOf(data) }),
  };
}

function textOf(field: string, value: unknown): string {
  if (
    typeof value === 'string' &&
    value.search(FORBIDDEN_CHARACTERS) < 0 &&
    Buffer.byteLength(value) <= FIELD_BYTES_MAX
  )
    return value;
  throw wrongField(field, `a well-formed string of at most ${FIELD_BYTES_MAX} bytes without U+0000`);
}

function dataOf(value: unknown): Uint8Array {
  if (value instanceof Uint8Array && value.length <= FIELD_BYTES_MAX) return value;
  throw wrongField('data', `a Uint8Array of at most ${FIELD_BYTES_MAX} bytes`);
}

// -- authorizer and observer -------------------------------------------------------------------------------------

function guardAuthorizer(inner: Authorizer, report: Report): Authorizer {
  const version = versionReader('authorizer.version', inner, report);
  const takesWider = predicate('takesWider', () => inner.takesWider ?? false, false, report);
  const refused = (thrown: unknown) => {
    report('decide', thrown);
    return false;
  };
  const decide: NonNullable<Authorizer['decide']> = (...args) => {
    try {
      const verdict = checkedVerdict(inner.decide!(...args));
      return typeof verdict === 'boolean' ? verdict : verdict.catch(refused);
    } catch (thrown) {
      return refused(thrown);
    }
  };
  return {
    get version() {
      return version();
    },
    get takesWider() {
      return takesWider();
    },
    mayPublish: predicate('mayPublish', inner.mayPublish.bind(inner), false, report),
    maySubscribe: predicate('maySubscribe', inner.maySubscribe.bind(inner), false, report),
    ...(inner.changedFor && {
      changedFor: predicate('changedFor', inner.changedFor.bind(inner), true, report),
    }),
    ...(inner.decide && { decide }),
  };
}

function guardObserver(inner: Observer, report: Report): Observer {
  const guarded: { [event: string]: (...args: unknown[]) => void } = {};
  for (const event of OBSERVER_EVENTS) {
    const handler = inner[event] as ((...args: unknown[]) => unknown) | undefined;
    if (!handler) continue;
    const failed = (thrown: unknown) => report(event, thrown);
    guarded[event] = (...args) => {
      try {
        const result = handler.apply(inner, args);
        if (isThenable(result)) Promise.resolve(result).catch(failed);
      } catch (thrown) {
        failed(thrown);
      }
    };
  }
  return guarded;
}

// -- intercept ---------------------------------------------------------------------------------------------------

/** Returns an Error, which is already logged, if the hook fails. `report` logs a fault that the caller has found. */
export interface GuardedIntercept {
  (identity: Identity, message: InterceptedMessage): Interception | Error | undefined;
  report(error: Error): void;
}

function guardIntercept(hooks: Hooks, reportOf: Report): GuardedIntercept {
  const report = (thrown: unknown) => reportOf('intercept', thrown);
  const intercept = (identity: Identity, message: InterceptedMessage) => {
    try {
      return interceptionOf(hooks.intercept!(identity, message));
    } catch (thrown) {
      report(thrown);
      return errorOf(thrown);
    }
  };
  return Object.assign(intercept, { report });
}

function interceptionOf(response: unknown): Interception | undefined {
  if (!isGiven(response)) return undefined;
  if (!isObject(response) || isThenable(response)) throw wrongType(response, 'an object or undefined');
  const { refuse, topic, payload } = response;
  if (refuse !== undefined) return { refuse: shortened(textOf('refuse', refuse)) };
  if (payload !== undefined && typeof payload !== 'string' && !(payload instanceof Uint8Array))
    throw wrongField('payload', 'a string or a Uint8Array');
  // A misspelt `refuse` must not let the message pass.
  if (topic === undefined && payload === undefined) throw wrongField('refuse, topic or payload', 'given');
  return { topic: topic === undefined ? undefined : textOf('topic', topic), payload };
}

// -- tenants and balancer ----------------------------------------------------------------------------------------

/** The response is copied as plain data. Its keys and values are checked where the settings are defined. */
function guardTenants(inner: TenantProvider, report: Report): TenantProvider {
  const version = versionReader('tenants.version', inner, report);
  return {
    get version() {
      return version();
    },
    settingsOf(tenant) {
      try {
        const response: unknown = inner.settingsOf(tenant);
        if (!isGiven(response)) return undefined;
        if (!isObject(response) || isThenable(response)) throw wrongType(response, 'an object or undefined');
        return JSON.parse(JSON.stringify(response, (_, value) => (Number.isNaN(value) ? 'NaN' : value)));
      } catch (thrown) {
        throw errorOf(thrown);
      }
    },
  };
}

function guardBalancer(inner: Balancer, report: Report): Balancer {
  const version = versionReader('balancer.version', inner, report);
  return {
    get version() {
      return version();
    },
    redirect(identity) {
      try {
        return redirectionOf(inner.redirect(identity));
      } catch (thrown) {
        report('redirect', thrown);
        return undefined;
      }
    },
  };
}

function redirectionOf(response: unknown): Redirection | undefined {
  if (!isGiven(response)) return undefined;
  if (!isObject(response) || isThenable(response))
    throw wrongType(response, '{ serverReference } or undefined');
  const serverReference = textOf('serverReference', response.serverReference);
  return { serverReference, isPermanent: response.isPermanent === true };
}

// -- values ------------------------------------------------------------------------------------------------------

function booleanOf(response: unknown): boolean {
  if (typeof response === 'boolean') return response;
  throw wrongType(response, 'true or false');
}

/** Names only the type of a wrong response, because its value may be a secret. */
function wrongType(response: unknown, expected: string): TypeError {
  const isPromise = isThenable(response);
  // Nobody awaits this promise, and an unhandled rejection would end the thread.
  if (isPromise) Promise.resolve(response).catch(() => undefined);
  const type = isPromise ? 'promise' : response === null ? 'null' : typeof response;
  return new TypeError(`the answer has type ${type}, but must be ${expected}`);
}

function wrongField(field: string, expected: string): TypeError {
  return new TypeError(`the decision's ${field} must be ${expected}`);
}

/** Keeps only the message and the stack. Other members of an error may hold credentials, or be impossible to log. */
function errorOf(thrown: unknown): Error {
  try {
    if (!(thrown instanceof Error)) return new Error(String(thrown));
    return Object.assign(new Error(String(thrown.message)), { stack: String(thrown.stack) });
  } catch {
    return new Error('the hook threw a value that has no text');
  }
}

function isGiven(value: unknown): boolean {
  return value !== undefined && value !== null;
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}

function isThenable(value: unknown): value is PromiseLike<unknown> {
  return isObject(value) && typeof value.then === 'function';
}
