import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ShoalError } from '../../common/base/errors.js';
import { isObject } from '../../common/base/json.js';
import { factsOf } from './keys.js';
import { authOf, type ListenerSettings, listenersOf } from './listeners.js';
import type { Config } from './schema.js';
import { assertSecure, isLoopback } from './security.js';

/** Decides which differences between two configurations a running node takes, and which wait for a restart. */

/** The keys that a reload has found changed. A whole section stands for one that was added or removed. */
export interface ReloadReport {
  readonly applied: readonly string[];
  /** These keys keep their old values until the node is restarted. */
  readonly needRestart: readonly string[];
}

export interface ReloadPlan extends ReloadReport {
  /** The running configuration with the applied changes. */
  readonly config: Config;
}

type Section = Record<string, unknown>;

/** @throws ShoalError SHOAL_INSECURE_LISTENER or SHOAL_CONFIG_INVALID if the result would not be safe. */
export function planReload(running: Config, wanted: Config): ReloadPlan {
  assertSameNode(running, wanted);
  assertSecure(wanted);
  const config = structuredClone(running);
  const applied: string[] = [];
  const needRestart: string[] = [];
  const take = (key: string, isLive = factsOf(key).isLive) => {
    (isLive ? applied : needRestart).push(key);
    if (isLive) copyKey(key, wanted, config);
  };
  for (const key of changedKeys(running, wanted)) if (!key.startsWith('listeners.')) take(key);
  const [before, after] = [running, wanted].map(
    one => new Map(listenersOf(one).map(each => [each.name, each])),
  );
  // A node without the module has no mqtt threads.
  const isServing = running.services.mqtt.enabled && wanted.services.mqtt.enabled;
  for (const name of new Set([...before!.keys(), ...after!.keys()])) {
    const [open, next] = [before!.get(name), after!.get(name)];
    if (open === undefined || next === undefined) take(`listeners.${name}`, isServing);
    else for (const key of changedKeys(open, next)) take(`listeners.${name}.${key}`);
  }
  for (const listener of listenersOf(config)) {
    const pending = needRestart.find(key => `${key}.`.startsWith(`listeners.${listener.name}.`));
    const open = before!.get(listener.name);
    if (pending !== undefined && !isDeepStrictEqual(authOf(running, open!), authOf(config, listener)))
      assertLocal(listener, pending);
  }
  return { config, applied, needRestart };
}

/** A file that names another data directory belongs to another node, or has lost the part that names this one. */
function assertSameNode({ node: running }: Config, { node: wanted }: Config): void {
  if (resolve(running.dataDir) === resolve(wanted.dataDir)) return;
  throw new ShoalError(
    'SHOAL_CONFIG_INVALID',
    `node.dataDir is now ${wanted.dataDir}, but this node runs in ${running.dataDir}, so the file is not meant for it`,
    { remedy: 'Correct the file, or restart the node to use the other directory.' },
  );
}

/** New access settings were written for the new socket, and must not apply to an old one that other machines reach. */
function assertLocal(listener: ListenerSettings, pending: string): void {
  if (listener.kind === 'unix' || isLoopback(listener.host)) return;
  throw new ShoalError(
    'SHOAL_CONFIG_INVALID',
    `${pending} changes only with a restart, so the listener's new access settings would apply to its old socket on ${listener.host}:${listener.port}`,
    { remedy: 'Restart the node, or reload the access settings first and change the socket later.' },
  );
}

/** Copies the value of a key from one configuration into another, in place. */
export function copyKey(key: string, from: Config, to: Config): void {
  const path = key.split('.');
  const last = path.pop()!;
  const sectionIn = (config: Config) =>
    path.reduce((within, name) => within[name] as Section, config as Section);
  const value = sectionIn(from)[last];
  if (value === undefined) delete sectionIn(to)[last];
  else sectionIn(to)[last] = structuredClone(value);
}

function changedKeys(before: object, after: object): string[] {
  return Object.keys({ ...before, ...after }).flatMap(name => {
    const [one, other] = [(before as Section)[name], (after as Section)[name]];
    if (isObject(one) && isObject(other)) return changedKeys(one, other).map(key => `${name}.${key}`);
    return isDeepStrictEqual(one, other) ? [] : [name];
  });
}
