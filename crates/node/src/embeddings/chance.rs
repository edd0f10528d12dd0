//! Measures which cosine a text has by chance, so that scores mean the same with every model.
//!
//! Unrelated texts have about 0.1 with MiniLM and 0.8 with E5, and short or senseless ones have more than others. So
//! each vector is compared with those of fixed texts. Texts of the registry would not do: they may all have one subject.

use super::vector::Vector;

/// They have the forms of registered texts, and subjects that few agents have. Some are senseless, because to a model,
/// all words that it does not know are alike.
pub(super) const SAMPLES: [&str; 17] = [
    "prune roses: Cuts back the shrubs of a garden in spring",
    "polish telescope mirror: Grinds glass to a parabola",
    "glaze pottery: Mixes the coating for a clay vase",
    "tune piano: Adjusts the pitch of each string",
    "date fossil: Estimates the age of a bone",
    "Sonnet: Counts the syllables of a verse",
    "Sourdough: Says when the loaf has risen",
    "Glacier: Measures how thick the ice is",
    "Referee: Explains the rules of cricket",
    "tie knots: Teaches sailors the bowline",
    "xhtr bnmq plk",
    "knit sweater",
    "saddle horse",
    "Lighthouse",
    "Beekeeper",
    "jqv wkzp",
    "vmrk",
];

/// The closest samples are those of the same form. Several count, because one may share the subject.
const CLOSEST: usize = 4;

/// Above this, the model gives all these texts one vector, and differences are noise.
const CHANCE_MAX: f32 = 0.99;

/// The cosine that a vector has with unrelated texts.
pub(super) fn measure(vector: &Vector, samples: &[Vector]) -> f32 {
    let mut cosines: Vec<_> = samples.iter().filter_map(|sample| vector.cosine(sample)).collect();
    cosines.sort_by(|a, b| b.total_cmp(a));
    cosines.iter().take(CLOSEST).sum::<f32>() / CLOSEST as f32
}

#[derive(Clone, Copy)]
pub(crate) struct Similarity {
    cosine: f32,
    chance: f32,
}

impl Similarity {
    /// The text's chance can only lower the task's. Some models put all descriptions closer together than any task.
    pub(super) fn between(task: &Vector, text: &Vector) -> Option<Self> {
        Some(Self { cosine: task.cosine(text)?, chance: task.chance.midpoint(text.chance).min(task.chance) })
    }

    /// From 0 for unrelated texts to 1 for equal ones. None if the model cannot tell the two from any others.
    pub(crate) fn beyond_chance(self) -> Option<f32> {
        (self.chance <= CHANCE_MAX).then(|| ((self.cosine - self.chance) / (1.0 - self.chance)).max(0.0))
    }
}
