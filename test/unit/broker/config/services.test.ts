import { describe, expect, it } from 'vitest';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { modulesOf, namesOf } from '../../../../src/program/node/modules.js';
import { planThreads } from '../../../../src/program/node/threads/plan.js';

const SEEDS = 'cluster.seeds=10.0.0.1:4800';

function load(...set: string[]) {
  return loadConfig({ set, env: {} });
}

/** Modules as `services.*` calls them, and the threads that they take. */
function made(...off: string[]) {
  const config = load(SEEDS, ...off.map(name => `services.${name}.enabled=false`));
  const modules = modulesOf(config);
  const { mqtt, match, apply } = planThreads(config.threads, { numbers: [0, 1], quota: 2 }, modules);
  return { names: namesOf(modules), threads: [mqtt, match, apply] };
}

describe('services', () => {
  it('are all there by default, and each takes the threads that it needs', () => {
    expect(made()).toEqual({ names: ['mqtt', 'inbox', 'retain', 'api'], threads: [1, 1, 1] });
    expect(made('mqtt')).toEqual({ names: ['inbox', 'retain', 'api'], threads: [0, 1, 1] });
    expect(made('inbox', 'retain')).toEqual({ names: ['mqtt', 'api'], threads: [1, 1, 1] });
    expect(made('mqtt', 'inbox', 'retain', 'api')).toEqual({ names: [], threads: [0, 0, 0] });
  });

  it('override the settings of the listeners and the administration port', () => {
    const { listeners, admin } = load(
      SEEDS,
      'services.mqtt.enabled=false',
      'services.api.enabled=false',
      'listeners.tcp.enabled=true',
      'admin.enabled=true',
    );
    expect([listeners.tcp.enabled, listeners.ws.enabled, admin.enabled]).toEqual([false, false, false]);
  });

  it.each(['mqtt', 'inbox', 'retain'])('cannot do without %s where there are no other nodes', name => {
    expect(() => load(`services.${name}.enabled=false`)).toThrow(
      `services.${name}.enabled is false (from --set), which is allowed only in a cluster`,
    );
  });
});
