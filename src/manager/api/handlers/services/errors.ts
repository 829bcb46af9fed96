import type { Mount } from '../../../../model/model.js';

export const describeNodeShortage = ({ source }: Mount): string =>
  `each instance writes to ${source}, so it needs a matching node of its own: add a node, or give the mount shared: true`;
