/** The names of the rankings of devices, and the phrases that the command and the dashboard share. */
import { duration } from '../base/duration.js';
import type { Device } from './devices.js';

/** The rankings by traffic, each with its figure. */
export const TRAFFIC_VIEWS = {
  'messages-in': 'messagesIn',
  'bytes-in': 'bytesIn',
  'messages-out': 'messagesOut',
  'bytes-out': 'bytesOut',
} as const;

export type TrafficView = keyof typeof TRAFFIC_VIEWS;

export const DEVICE_VIEWS = [
  'overdue',
  'grace',
  'gone',
  'changing-ids',
  'silent',
  'never-published',
  'reconnecting',
  ...(Object.keys(TRAFFIC_VIEWS) as TrafficView[]),
] as const;

export type DeviceView = (typeof DEVICE_VIEWS)[number];

export const SILENT_SECONDS_DEFAULT = 300;

export function isTrafficView(view: string): view is TrafficView {
  return Object.hasOwn(TRAFFIC_VIEWS, view);
}

/** Says that a ranking is empty. */
export function noDeviceText(view: DeviceView): string {
  if (isTrafficView(view)) return 'No client has recent traffic of this kind';
  return {
    overdue: 'No device is known to be overdue',
    grace: 'No late device is in a grace period',
    gone: 'No device is known to be gone',
    'changing-ids': 'No client id is taken for a changing id',
    silent: 'No connected client has published',
    'never-published': 'No connected client is without a PUBLISH',
    reconnecting: 'No device keeps reconnecting',
  }[view];
}

/** Says what a list has folded, because fixed ids can look and behave like changing ones. */
export function foldingText(changingIds: number): string {
  const subject =
    changingIds === 1 ? '1 client id is' : `${changingIds.toLocaleString('en-US')} client ids are`;
  return `${subject} taken for changing ids, of which only the latest of each device is judged`;
}

/** Says that ids which could not be folded may make the counts of devices too high. */
export function replacedText(ids: number): string {
  return `${ids.toLocaleString('en-US')} client ${ids === 1 ? 'id' : 'ids'} may have been replaced by later ones, so there may be fewer devices than ids`;
}

/** Returns the longest silence that is expected of a device, and says where that figure comes from. */
export function expectationText({ expected }: Device): string | undefined {
  if (expected === undefined) return undefined;
  const period = duration(expected.periodSeconds * 1000);
  return expected.source === 'rule' ? `${period} (rule)` : `about ${period} (estimate)`;
}

export function sharingText({ sharedBy }: Device): string | undefined {
  return sharedBy && `probably several devices with one id, at ${sharedBy.join(' and ')}`;
}
