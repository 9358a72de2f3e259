/**
 * Plays the clients of a plan on mosquitto, without the operator. A violation then shows a fault of the
 * oracle.
 */
import { connect } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import { eventually } from '../../e2e/deadline.js';
import type { SeededRandom } from '../../sim/random.js';
import { now, RISING_CLOCK } from './client.js';
import { emptyHistory } from './history.js';
import { judge } from './oracle.js';
import type { DeviceProfile, Plan, Profile } from './plan.js';
import { describeViolations, END_TOPIC, PANEL_ACTS_MAX, readRetained } from './rounds.js';
import { Traffic } from './traffic.js';

/** mosquitto has no tenants, so only the clients of this one take part. */
const TENANT = 'default';
/** mosquitto 2.0.11 reorders or holds back the messages that wait because of a lower value. */
const RECEIVE_MAXIMUM = 0xffff;
/** mosquitto 2.0.11 discards the will of a persistent session that is taken over, and has no count that shows it. */
const DROPS = [{ superseded: 1 }];

/**
 * mosquitto publishes a QoS 2 message only at its PUBREL, which MQTT allows. The oracle counts from the
 * PUBREC.
 */
function withoutQos2<P extends Profile>(profile: P): P {
  return profile.qos === 2 ? { ...profile, qos: 1 } : profile;
}

/** mosquitto 2.0.11 delays a will beyond the end of its session, against [MQTT-3.1.2-8]. */
function withoutCleanDelay<P extends DeviceProfile>(profile: P): P {
  return profile.isPersistent ? profile : { ...profile, willDelaySeconds: 0 };
}

export async function playOnReference(plan: Plan, random: SeededRandom, target: Target): Promise<void> {
  const isOwn = ({ tenant }: Profile) => tenant === TENANT;
  const clients = {
    publishers: plan.publishers.filter(isOwn).map(withoutQos2),
    subscribers: plan.subscribers.filter(isOwn),
    devices: plan.devices.filter(isOwn).map(withoutQos2).map(withoutCleanDelay),
    panels: plan.panels.filter(isOwn).map(withoutQos2).map(withoutCleanDelay),
  };
  const history = emptyHistory(plan);
  const traffic = new Traffic(
    { ...plan, ...clients },
    {
      history,
      clock: RISING_CLOCK,
      random,
      receiveMaximum: RECEIVE_MAXIMUM,
      route: () => ({ node: 0, target }),
    },
  );
  const playRound = async (act: () => Promise<void>) => {
    history.rounds.push({ beganAt: now() });
    await act();
    await eventually(async () => {
      const retained = new Map(await readRetained(target, TENANT));
      const { violations } = judge(history, { retained, drops: DROPS });
      if (violations.length > 0) throw new Error(describeViolations(violations));
    });
    for (const receiver of history.receivers) receiver.earlierArrivals = receiver.arrivals.splice(0);
  };
  try {
    await (await connect(target)).publish(END_TOPIC, '.', { qos: 1, retain: true });
    await playRound(() => traffic.connect());
    for (const step of plan.steps)
      await playRound(async () => {
        await traffic.begin(step);
        await Promise.all([traffic.storm(step), traffic.operatePanels(PANEL_ACTS_MAX.during)]);
        await traffic.end();
      });
  } finally {
    traffic.close();
  }
}
