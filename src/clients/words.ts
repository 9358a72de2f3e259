/** The phrases that errors, explanations and tables share. */
import type { SubscriptionView } from './clients.js';

/** Quotes a name that a client has chosen, so that its ends are clear. */
export function quote(text: string): string {
  return JSON.stringify(text);
}

export function counted(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`;
}

/** Names the options that a subscription has set. The text is empty if there are none. */
export function optionsOf({ noLocal, retainAsPublished, subscriptionId }: SubscriptionView): string {
  const options = [
    noLocal && 'no local',
    retainAsPublished && 'retain as published',
    subscriptionId && `id ${subscriptionId}`,
  ];
  return options.filter(Boolean).join(', ');
}

/** Says which nodes did not answer. */
export function silenceOf(missing: readonly string[]): string {
  const isOne = missing.length === 1;
  return `${isOne ? 'node' : 'nodes'} ${missing.join(', ')} did not answer or ${isOne ? 'runs' : 'run'} an older release`;
}
