import type { DetailProps } from '../view-props.js';

export const Queue = ({ id }: DetailProps) => <h1>{id}</h1>;
