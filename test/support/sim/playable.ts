import type { Outcome } from './played.js';
import type { ClusterSettings } from './underlay/world.js';

export interface RunSettings extends ClusterSettings {
  /** The simulated duration of a run. Only the suites `ranges`, `sessions`, `devices` and `interest` read it. */
  readonly forMs?: number;
  /** Makes a failing program as small as the seed allows. */
  readonly shrinks?: boolean;
}

/** A scenario of any suite. */
export interface Playable {
  readonly name: string;
  readonly about: string;
  /** The default size of the cluster, or 0 if the seed decides the size. */
  readonly hosts: number;
  readonly hostsMin: number;
  readonly play: (settings: RunSettings, follow?: (line: string) => void) => Outcome | Promise<Outcome>;
}

/** Adapts scenarios whose seed decides the size of the cluster, unless the settings give one. */
export function sizedBySeed<Scenario extends Pick<Playable, 'name' | 'about'>>(
  scenarios: readonly Scenario[],
  playOne: (
    scenario: Scenario,
    settings: RunSettings,
    follow?: (line: string) => void,
  ) => Outcome | Promise<Outcome>,
): Playable[] {
  return scenarios.map(one => ({
    name: one.name,
    about: one.about,
    hosts: 0,
    hostsMin: 0,
    play: (settings, follow) => playOne(one, settings, follow),
  }));
}

export const withStores = (settings: RunSettings) =>
  settings.hosts === 0 ? settings : { ...settings, stores: settings.hosts };

/** One run of a scenario. Without `hosts`, the cluster has the scenario's default size. */
export interface Run extends Omit<RunSettings, 'hosts'> {
  readonly scenario: string;
  readonly hosts?: number;
  /** The run belongs into a tiny build (test/support/tiny). */
  readonly isTiny?: boolean;
}

export async function playRun(
  suite: readonly Playable[],
  { scenario: name, ...settings }: Run,
): Promise<Outcome> {
  const scenario = suite.find(one => one.name === name);
  if (scenario === undefined) throw new Error(`the suite has no scenario called ${name}`);
  return scenario.play({ hosts: scenario.hosts, ...settings });
}

/** Returns the arguments with which `npm run sim` replays a run. */
export function flagsOf(suite: string, run: Run): string {
  const { scenario, seed, hosts, forMs, isThorough, isEncoded, isTiny } = run;
  const words = [`--suite ${suite} --scenario ${scenario} --seed ${seed}`];
  if (hosts !== undefined && hosts !== 0) words.push(`--hosts ${hosts}`);
  if (forMs !== undefined) words.push(`--simulated ${forMs / 1000}s`);
  if (isTiny === true) words.push('--tiny');
  if (isThorough === true) words.push('--thorough');
  if (isEncoded !== undefined) words.push(isEncoded ? '--codec' : '--no-codec');
  return words.join(' ');
}
