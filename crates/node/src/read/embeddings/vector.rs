//! Vectors, and the angle between them.

use std::sync::Arc;

/// Four times as many as large models have. The products of two vectors then add up within an `i32`.
pub(super) const DIMENSIONS_MAX: usize = 16_384;

/// A direction, with one byte for each dimension. That takes a quarter of the memory of floats, and changes a cosine
/// by about a thousandth. Cheap to clone.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Vector {
    values: Arc<[i8]>,
    length: f32,
    /// Its cosine with unrelated texts, once the node has accepted it.
    pub(super) chance: f32,
}

impl Vector {
    /// None without values, with too many, or if one is not finite.
    pub(super) fn new(values: &[f32]) -> Option<Self> {
        if !(1..=DIMENSIONS_MAX).contains(&values.len()) || !values.iter().all(|value| value.is_finite()) {
            return None;
        }
        let largest = values.iter().fold(f32::MIN_POSITIVE, |largest, value| largest.max(value.abs()));
        let values: Arc<[i8]> = values.iter().map(|value| (value / largest * 127.0).round() as i8).collect();
        Some(Self { length: dot(&values, &values).sqrt(), values, chance: 0.0 })
    }

    pub(super) fn dimensions(&self) -> usize {
        self.values.len()
    }

    pub(super) fn is_zero(&self) -> bool {
        self.length == 0.0
    }

    /// None if the dimensions differ, or one vector is zero.
    pub(super) fn cosine(&self, other: &Self) -> Option<f32> {
        let lengths = self.length * other.length;
        (lengths > 0.0 && self.dimensions() == other.dimensions())
            .then(|| (dot(&self.values, &other.values) / lengths).clamp(-1.0, 1.0))
    }
}

/// Without checks for overflow, the compiler uses vector instructions.
fn dot(one: &[i8], other: &[i8]) -> f32 {
    one.iter().zip(other).fold(0_i32, |sum, (a, b)| sum.wrapping_add(i32::from(*a) * i32::from(*b))) as f32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cosine_depends_only_on_directions() {
        let cosine = |one: &[f32], other: &[f32]| Vector::new(one).unwrap().cosine(&Vector::new(other).unwrap());
        assert!((cosine(&[3e30, 4e30], &[4e-30, 3e-30]).unwrap() - 0.96).abs() < 0.002);
        assert_eq!(cosine(&[1.0; DIMENSIONS_MAX], &[-2.0; DIMENSIONS_MAX]), Some(-1.0));
        assert_eq!(cosine(&[1.0, 0.0], &[0.0, 0.0]), None);
        assert_eq!(cosine(&[1.0, 0.0], &[1.0]), None);
    }
}
