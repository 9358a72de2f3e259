import { describe, expect, it } from 'vitest';
import { drawLoad, type Family, SUBSCRIBERS } from '../../perf/sweep/loads.js';

const draw = (seed: string, sessions: Family['sessions'], more: Partial<Family> = {}) =>
  Array.from({ length: 200 }, (_, index) =>
    drawLoad(seed, index, { sessions, payloadMax: 3_000, retain: false, ...more }),
  );
const numberOf = (load: string, option: string) => Number(load.split(` ${option} `)[1]!.split(' ')[0]);

describe('the shapes of a sweep', () => {
  it('depend only on the seed', () => {
    expect(draw('a', 'clean')).toEqual(draw('a', 'clean'));
    expect(new Set([...draw('a', 'clean'), ...draw('b', 'clean')]).size).toBe(400);
  });

  it.each(SUBSCRIBERS)('vary every option for %s sessions', sessions => {
    const loads = draw('a', sessions);
    const options =
      'topics-each properties expiry aliases publisher-aliases retain suffix persistent-publishers tls ws';
    for (const word of [
      'fan-in',
      'fan-out',
      'pairs',
      'shared',
      '--qos 2',
      ...options.split(' ').map(name => `--${name}`),
    ])
      expect(new Set(loads.map(load => load.includes(word))).size, word).toBe(2);
  });

  it('reach the largest payload also if every message is retained and queued', () => {
    const loads = draw('a', 'offline', { payloadMax: 200_000, retain: true });
    expect(loads.filter(load => load.includes('--retain') && load.includes('--offline'))).toEqual(loads);
    expect(Math.max(...loads.map(load => numberOf(load, '--payload')))).toBeGreaterThan(100_000);
  });

  it('have at least 200 stored messages in flight for persistent sessions', () => {
    for (const load of draw('a', 'persistent')) {
      expect(load).toContain('--persistent-subscribers');
      expect(numberOf(load, '--qos')).toBeGreaterThan(0);
      expect(numberOf(load, '-P') * numberOf(load, '--window')).toBeGreaterThanOrEqual(200);
    }
  });
});
