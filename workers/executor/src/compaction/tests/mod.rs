mod fake;
mod fixture;
mod guards;
mod passes;
