import type { DetailProps } from '../view-props.js';

export const Service = ({ id }: DetailProps) => <h1>{id}</h1>;
